-- Write the history that `lived.live` leaves in an empty database, without running its steps.
-- params: jobs, queues, runtime_id
with lanes as materialized (
    select array_agg(awa.lane_for('queue-' || q, 2, 0) order by q) as ids
      from generate_series(0, %(queues)s::int - 1) q
), steps as (
    -- A step is a row in a lane. Jobs are moved twice, moved once, retried, or simply completed.
    select n, s.step, s.moves, s.outcome, row_number() over (order by n, s.step) as lane_seq
      from generate_series(0, %(jobs)s::int - 1) n
      join (values (0, 0, 0, 'moved'), (0, 1, 1, 'moved'), (0, 2, 2, 'completed'),
                   (1, 0, 0, 'moved'), (1, 1, 1, 'completed'),
                   (2, 0, 0, 'retried'), (2, 1, 0, 'completed'),
                   (3, 0, 0, 'completed')) s(fate, step, moves, outcome)
        on s.fate = n / %(queues)s %% 4
), places as materialized (
    select s.*, l.ids[(s.n + s.moves) %% %(queues)s + 1] as lane_id,
           s.step - s.moves as attempt, now() - interval '1 ms' * (%(jobs)s - s.n) as at,
           int8multirange(int8range(s.lane_seq, s.lane_seq + 1)) as seqs
      from steps s cross join lanes l
), claims as materialized (
    select p.*, row_number() over (partition by p.lane_id order by p.lane_seq) as claim_no
      from places p where p.outcome <> 'moved' order by p.lane_seq
), entered as (
    insert into awa.ready_entries (lane_seq, job_id, txid, ready_at, created_at, run_at, lane_id,
                                   slot, attempt, kind, args, metadata, errors)
    select lane_seq, lane_seq - step, pg_current_xact_id(), at, at,
           case when attempt > 0 then at end, lane_id, 0, attempt, 'kind_' || n %% 5,
           json_build_object('n', n),
           case when moves > 0
                then jsonb_build_object('_awa_original_queue', 'queue-' || n %% %(queues)s) end,
           case when attempt > 0 then jsonb_build_array(
               jsonb_build_object('error', 'timeout', 'attempt', 1, 'at', at)) end
      from places
), moved as (
    insert into awa.ready_tombstones (first_seq, last_seq, at, lane_id, slot, reason)
    select lane_seq, lane_seq, at, lane_id, 0, 'moved' from places where outcome = 'moved'
), claimed as (
    insert into awa.lane_claims (claim_no, cursor, claimed_at, runtime_id, lane_id, jobs, slot,
                                 seqs, seen, owed, total)
    select claim_no, lane_seq + 1, at, %(runtime_id)s, lane_id, 1, 0, seqs,
           (select format('%%1$s:%%1$s:', pg_current_xact_id()::text::bigint + 1)::pg_snapshot),
           '{}', claim_no
      from claims
), closed as (
    insert into awa.attempt_closures (claim_no, closed_at, lane_id, jobs, slot, outcome, seqs)
    select claim_no, at, lane_id, 1, 0, outcome::awa.attempt_outcome, seqs from claims
)
select setval('awa.job_positions', max(lane_seq)) from places
