-- Available, scheduled and retryable jobs with their places, and the columns of awa.jobs. For
-- Awa's own searches by id, which run without JIT.
-- index: the indexes of awa.lane_waiting_by_id; deferred_jobs primary key
-- bound: the given jobs; the ring, without a condition on id
CREATE OR REPLACE VIEW awa.waiting_places AS
SELECT * FROM awa.lane_waiting_by_id
UNION ALL
SELECT d.*, NULL, NULL, NULL FROM awa.deferred_places d WHERE d.state <> 'waiting_external';

-- The deferred ones among them, for any condition.
CREATE OR REPLACE VIEW awa.deferred_backlog AS
SELECT id, kind, queue, state, priority, attempt, max_attempts, args, tags, metadata, errors,
       run_at, created_at, ready_at, attempted_at, finalized_at, deadline_at, runtime_id,
       enqueue_shard, progress
  FROM awa.deferred_parts WHERE is_shown AND state <> 'waiting_external';

-- All waiting jobs, for any condition and any settings.
-- index: the indexes of awa.lane_available; deferred_jobs primary key
-- bound: the backlog, without history
CREATE OR REPLACE VIEW awa.waiting_jobs AS
SELECT * FROM awa.lane_available UNION ALL SELECT *, NULL, NULL, NULL FROM awa.deferred_backlog;
