-- The jobs in lanes for awa.jobs, which has to be fast for any condition and with any settings. See
-- docs/internals/storage.md#the-jobs-view. Waiting and claimed jobs are separate parts, so that a
-- condition on the state removes one of them from the plan.

-- index: the indexes of awa.lane_spans; ready_entries (lane_id, lane_seq) or (job_id)
-- bound: the backlog, without history
-- ORDER BY a constant keeps the planner from joining the lane's history. Unlike OFFSET 0, it lets
-- the reader's conditions reach the table.
CREATE OR REPLACE VIEW awa.lane_available AS
SELECT r.job_id AS id, r.kind, l.queue, 'available' AS state, l.priority, r.attempt, r.max_attempts,
       r.args, coalesce(r.tags, '{}') AS tags,
       coalesce(r.metadata - '_awa_progress', '{}') AS metadata, coalesce(r.errors, '[]') AS errors,
       coalesce(r.run_at, r.created_at) AS run_at, r.created_at, r.ready_at,
       NULL::timestamptz AS attempted_at, NULL::timestamptz AS finalized_at,
       NULL::timestamptz AS deadline_at, NULL::uuid AS runtime_id, l.enqueue_shard,
       r.metadata -> '_awa_progress' AS progress, l.lane_id, r.lane_seq, r.slot
  FROM awa.lane_spans(NULL) s
  JOIN awa.lanes l ON l.lane_id = s.lane_id
 CROSS JOIN LATERAL (
       SELECT e.job_id, e.kind, e.attempt, e.max_attempts, e.args, e.tags, e.metadata, e.errors,
              e.run_at, e.created_at, e.ready_at, e.lane_seq, e.slot
         FROM awa.ready_entries e
        WHERE e.lane_id = l.lane_id AND e.lane_seq >= s.first_seq AND e.lane_seq < s.past_seq
          AND (e.lane_seq > s.last_dead
               OR NOT e.lane_seq <@ (SELECT awa.dead_in_span(s.lane_id, s.first_seq, s.past_seq)))
        ORDER BY l.lane_id) r;

-- The rows of the lanes, with their codes in awa.state_map.
-- index: ready_entries (job_id) or (lane_id, lane_seq); the indexes of awa.attempt_at
-- bound: the ring, without a condition on id
-- The first rows that meet the reader's conditions are looked up one by one. When that has cost a
-- fraction of reading all claims, the others are looked up in a map. Both give the same jobs.
CREATE OR REPLACE VIEW awa.lane_states AS
WITH map AS MATERIALIZED (SELECT * FROM awa.state_map())
SELECT e.job_id, e.kind, l.queue, l.priority, e.attempt, e.max_attempts, e.args, e.tags, e.metadata,
       e.errors, e.run_at, e.created_at, e.ready_at, l.enqueue_shard, e.slot, e.lane_seq,
       coalesce(CASE WHEN pg_stat_get_xact_blocks_fetched('awa.ring'::regclass)
                          > (SELECT awa.last_single_lookup())
                     THEN (SELECT m.words FROM map m)
                              [greatest(e.lane_seq / 32 - (SELECT m.skipped FROM map m), 0)]
                          >> (e.lane_seq % 32)::int * 2 & 3 END,
                awa.state_at(e.slot, e.lane_seq)) AS code
  FROM awa.ready_entries e JOIN awa.lanes l ON l.lane_id = e.lane_id;

-- Running and completed jobs.
-- index: the indexes of awa.lane_states; attempts primary key
-- bound: as awa.lane_states
-- The join with the two states lets the planner see that no other state can match. ORDER BY keeps
-- it from calling awa.attempt_at once for each column. If no such column is read, it isn't called.
CREATE OR REPLACE VIEW awa.lane_claimed AS
SELECT r.job_id AS id, r.kind, r.queue, r.state, r.priority, (r.attempt + 1)::smallint AS attempt,
       r.max_attempts, r.args, coalesce(r.tags, '{}') AS tags,
       coalesce(r.metadata - '_awa_progress', '{}')
           || CASE WHEN r.state = 'running'
                   THEN coalesce((SELECT a.metadata FROM awa.attempts a
                                   WHERE a.lane_seq = r.lane_seq), '{}') ELSE '{}' END AS metadata,
       coalesce(r.errors, '[]') AS errors, coalesce(r.run_at, r.created_at) AS run_at,
       r.created_at, r.ready_at, (r.claim).claimed_at AS attempted_at,
       (r.claim).closed_at AS finalized_at, (r.claim).deadline_at, (r.claim).runtime_id,
       r.enqueue_shard,
       CASE WHEN r.state = 'running' THEN
           coalesce((SELECT a.progress FROM awa.attempts a WHERE a.lane_seq = r.lane_seq),
                    r.metadata -> '_awa_progress') END AS progress
  FROM (SELECT e.job_id, e.kind, e.queue, s.state, e.priority, e.attempt, e.max_attempts, e.args,
               e.tags, e.metadata, e.errors, e.run_at, e.created_at, e.ready_at, e.enqueue_shard,
               e.lane_seq,
               -- Depends on the join, so that conditions on it are checked after the state.
               CASE WHEN s.code > 0 THEN awa.attempt_at(e.slot, e.lane_seq) END AS claim
          -- With these arrays, the planner expects a tenth of the rows. With far fewer, it would
          -- sort them for a count. With far more, it would compile small queries (JIT).
          FROM (SELECT 'running', c FROM unnest((SELECT '{1}'::bigint[])) c
                UNION ALL
                SELECT 'completed', c FROM unnest((SELECT '{2}'::bigint[])) c) s(state, code)
          JOIN awa.lane_states e ON e.code = s.code
         ORDER BY 0::int) r;

CREATE OR REPLACE VIEW awa.lane_jobs AS
SELECT id, kind, queue, state, priority, attempt, max_attempts, args, tags, metadata, errors,
       run_at, created_at, ready_at, attempted_at, finalized_at, deadline_at, runtime_id,
       enqueue_shard, progress
  FROM awa.lane_available
UNION ALL
SELECT * FROM awa.lane_claimed;

-- The right to read the views is enough, even if new functions aren't public by default.
GRANT EXECUTE ON FUNCTION awa.lane_spans, awa.dead_in_span, awa.attempt_at,
    awa.state_at, awa.last_single_lookup, awa.state_map TO PUBLIC;
