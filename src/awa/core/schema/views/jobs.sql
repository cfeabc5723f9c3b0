-- Deferred jobs: scheduled, retryable, waiting for a callback, or parked until their concurrency
-- key has a free permit (available). The columns are the same as in awa.jobs.

CREATE OR REPLACE VIEW awa.deferred_places (
    id, kind, queue, state, priority, attempt, max_attempts, args, tags, metadata, errors, run_at,
    created_at, ready_at,
    attempted_at, finalized_at, deadline_at, runtime_id, enqueue_shard, progress) AS
SELECT d.job_id, d.kind, d.queue, d.state, d.priority, d.attempt, d.max_attempts, d.args,
       coalesce(d.tags, '{}'),
       awa.shown_metadata(d.parent_step, d.run_at, coalesce(d.metadata - '_awa_progress', '{}')),
       coalesce(d.errors, '[]'), awa.due_time(d.parent_step, d.run_at), d.created_at, d.deferred_at,
       NULL::timestamptz, NULL::timestamptz, NULL::timestamptz, NULL::uuid,
       coalesce(d.route_shard, 0)::smallint, d.metadata -> '_awa_progress'
  FROM awa.deferred_jobs d;

-- The same jobs, for reads by due time: awa.due_time would hide the index on run_at. Each job is in
-- both parts, and `is_shown` in one. A WHERE in a part would prevent reading it in index order.
-- The subqueries hide the range from statistics that predate a large window. The planner would
-- otherwise expect it to be empty, and read it all for a look-up by id.
CREATE OR REPLACE VIEW awa.deferred_parts AS
SELECT job_id AS id, kind, queue, state, priority, attempt, max_attempts, args,
       coalesce(tags, '{}') AS tags,
       awa.shown_metadata(parent_step, run_at, coalesce(metadata - '_awa_progress', '{}'))
           AS metadata,
       coalesce(errors, '[]') AS errors, due_at AS run_at, created_at, deferred_at AS ready_at,
       NULL::timestamptz AS attempted_at, NULL::timestamptz AS finalized_at,
       NULL::timestamptz AS deadline_at, NULL::uuid AS runtime_id,
       coalesce(route_shard, 0)::smallint AS enqueue_shard, metadata -> '_awa_progress' AS progress,
       is_shown
  FROM (SELECT *, run_at AS due_at,
               NOT (awa.awaits_turn(parent_step, run_at) AND state IN ('scheduled', 'retryable'))
                   AS is_shown
          FROM awa.deferred_jobs
        UNION ALL
        SELECT *, run_at - awa.window_delay(),
               awa.awaits_turn(parent_step, run_at) IS TRUE AND state IN ('scheduled', 'retryable')
                   AND run_at BETWEEN (SELECT timestamptz '9000-01-01Z')
                                  AND (SELECT timestamptz 'infinity')
          FROM awa.deferred_jobs) part;

-- Ended jobs with a row of their own. Most completed jobs have none and stay in their lane.
CREATE OR REPLACE VIEW awa.finished_places (
    id, kind, queue, state, priority, attempt, max_attempts, args, tags, metadata, errors, run_at,
    created_at, ready_at,
    attempted_at, finalized_at, deadline_at, runtime_id, enqueue_shard, progress) AS
SELECT f.job_id, f.kind, f.queue, f.state, f.priority, f.attempt, f.max_attempts, f.args,
       coalesce(f.tags, '{}'),
       coalesce(f.metadata - '_awa_progress', '{}'), coalesce(f.errors, '[]'),
       coalesce(f.run_at, f.created_at), f.created_at, f.created_at,
       f.attempted_at, f.finalized_at, NULL::timestamptz, NULL::uuid,
       coalesce(f.route_shard, 0)::smallint,
       f.metadata -> '_awa_progress'
  FROM awa.finished_jobs f;

-- All jobs, each exactly once, in one snapshot.
-- bound: the whole store, without a condition on id or state
CREATE OR REPLACE VIEW awa.jobs AS
SELECT id, kind, queue, state, priority, attempt, max_attempts, args, tags, metadata, errors,
       run_at, created_at, ready_at, attempted_at, finalized_at, deadline_at, runtime_id,
       enqueue_shard, progress
  FROM (SELECT *, true AS is_shown FROM awa.lane_jobs UNION ALL SELECT * FROM awa.deferred_parts
        UNION ALL SELECT *, true FROM awa.finished_places) job
 WHERE is_shown;

-- The right to read the view is enough, even if new functions aren't public by default.
GRANT EXECUTE ON FUNCTION awa.awaits_turn, awa.is_behind_window, awa.shown_metadata,
    awa.window_delay TO PUBLIC;

-- The same jobs, for Awa's own searches by id, which run without sequential scans and JIT.
-- index: the indexes of awa.lane_places; primary keys
-- bound: the ids given
CREATE OR REPLACE VIEW awa.job_places AS
SELECT * FROM awa.lane_places UNION ALL SELECT * FROM awa.deferred_places
UNION ALL SELECT * FROM awa.finished_places;
