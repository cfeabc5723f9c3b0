-- Returns the waiting jobs in lanes of some queues and one priority (null: all), in any order. Made
-- for reading many jobs.
-- index: ready_entries_waiting
-- bound: the backlog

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
      FROM (SELECT l.* FROM awa.lanes l
             WHERE l.lane_id = ANY (ARRAY(SELECT awa.used_lanes(ARRAY(
                       SELECT k.lane_id FROM awa.lanes k
                        WHERE (p_queues IS NULL OR k.queue = ANY (p_queues))
                          AND (p_priority IS NULL OR k.priority = p_priority))))) OFFSET 0) s
     CROSS JOIN LATERAL (
           SELECT e.* FROM awa.ready_entries e WHERE e.lane_id = s.lane_id AND e.claim_id IS NULL
           OFFSET 0) r;
END;

CREATE OR REPLACE VIEW awa.lane_backlog AS SELECT * FROM awa.lane_backlog_of(NULL, NULL);

-- The waiting rows.
CREATE OR REPLACE VIEW awa.lane_entries AS
SELECT r.lane_id, r.lane_seq, r.job_id, r.kind, r.attempt, r.args, r.tags, r.errors, r.run_at,
       r.created_at, r.ready_at
  FROM awa.ready_entries r WHERE r.claim_id IS NULL;

-- Returns the ranges of positions in which jobs wait. Here, a job can wait at any position.
CREATE OR REPLACE FUNCTION awa.lane_stretches(p_lanes int[] DEFAULT NULL)
RETURNS TABLE (lane_id int, first_seq bigint, past_seq bigint, dead int8multirange)
LANGUAGE sql STABLE AS $$
    SELECT l.lane_id, 0::bigint, 9223372036854775807, NULL::int8multirange
      FROM awa.used_lanes(p_lanes) l(lane_id);
$$;
