-- Write completed jobs into the current slot, each with a claim of its own, as in lived_in.sql.
-- params: those of day_jobs, and runtime_id
with lanes as materialized (
    select queue, awa.lane_for(queue, 2) as lane_id from unnest(%(queues)s::text[]) queue
), jobs as materialized (
    select j.*, l.lane_id, (select current_slot from awa.ring) as slot,
           (j.n - 1) / cardinality(%(queues)s::text[]) + 1 as claim_no,
           int8multirange(int8range(j.n, j.n + 1)) as seqs
      from ($jobs) j join lanes l using (queue) order by j.n
), entered as (
    insert into awa.ready_entries (lane_seq, job_id, txid, ready_at, created_at, lane_id, slot,
                                   kind, args, tags)
    select n, n, pg_current_xact_id(), started_at, started_at, lane_id, slot, kind, args, tags
      from jobs
), claimed as (
    insert into awa.lane_claims (claim_no, cursor, claimed_at, runtime_id, lane_id, jobs, slot,
                                 seqs, seen, owed, total)
    select claim_no, n + 1, started_at, %(runtime_id)s, lane_id, 1, slot, seqs,
           (select format('%%1$s:%%1$s:', pg_current_xact_id()::text::bigint + 1)::pg_snapshot),
           '{}', claim_no
      from jobs
), closed as (
    insert into awa.attempt_closures (claim_no, closed_at, lane_id, jobs, slot, outcome, seqs)
    select claim_no, ended_at, lane_id, 1, slot, 'completed', seqs from jobs
)
select setval('awa.job_positions', %(last)s)
