-- Returns the waiting jobs in lanes of some queues and one priority (null: all), in any order. Made
-- for reading many jobs; use awa.waiting_places to find single ones.
-- index: the indexes of awa.lane_stretches; ready_entries (lane_id, lane_seq)
-- bound: the backlog, without history
-- OFFSET 0 keeps the planner from reading a lane's history instead: 100,000 rows take 40 ms, not
-- 330 ms. Written in SQL and without settings, so that the planner can inline it.

CREATE OR REPLACE FUNCTION awa.lane_backlog_of(p_queues text[], p_priority smallint)
RETURNS TABLE (
    id bigint, kind text, queue text, state text, priority smallint, attempt smallint,
    max_attempts smallint, args json, tags text[],
    metadata jsonb, errors jsonb, run_at timestamptz, created_at timestamptz, ready_at timestamptz,
    attempted_at timestamptz,
    finalized_at timestamptz, deadline_at timestamptz, runtime_id uuid, enqueue_shard smallint,
    progress jsonb, lane_id int,
    lane_seq bigint, slot smallint)
LANGUAGE sql STABLE ROWS 100000 BEGIN ATOMIC
    SELECT r.job_id, r.kind, s.queue, 'available'::text, s.priority, r.attempt, r.max_attempts,
           r.args,
           coalesce(r.tags, '{}'), coalesce(r.metadata - '_awa_progress', '{}'),
           coalesce(r.errors, '[]'),
           coalesce(r.run_at, r.created_at), r.created_at, r.ready_at, NULL::timestamptz,
           NULL::timestamptz, NULL::timestamptz, NULL::uuid, s.enqueue_shard,
           r.metadata -> '_awa_progress', r.lane_id, r.lane_seq, r.slot
      FROM (SELECT k.*, l.queue, l.priority, l.enqueue_shard
              FROM awa.lane_stretches(ARRAY(
                       SELECT l.lane_id FROM awa.lanes l
                        WHERE (p_queues IS NULL OR l.queue = ANY (p_queues))
                          AND (p_priority IS NULL OR l.priority = p_priority))) k
              JOIN awa.lanes l ON l.lane_id = k.lane_id OFFSET 0) s
     CROSS JOIN LATERAL (
           SELECT e.job_id, e.kind, e.attempt, e.max_attempts, e.args, e.tags, e.metadata, e.errors,
                  e.run_at, e.created_at, e.ready_at, e.lane_id, e.lane_seq, e.slot
             FROM awa.ready_entries e
            WHERE e.lane_id = s.lane_id AND e.lane_seq >= s.first_seq AND e.lane_seq < s.past_seq
              AND (s.dead IS NULL OR NOT e.lane_seq <@ s.dead)
           OFFSET 0) r;
END;

CREATE OR REPLACE VIEW awa.lane_backlog AS SELECT * FROM awa.lane_backlog_of(NULL, NULL);

-- Candidate rows. A row is waiting if awa.lane_stretches includes its position.
CREATE OR REPLACE VIEW awa.lane_entries AS
SELECT r.lane_id, r.lane_seq, r.job_id, r.kind, r.attempt, r.args, r.tags, r.errors, r.run_at,
       r.created_at, r.ready_at
  FROM awa.ready_entries r;
