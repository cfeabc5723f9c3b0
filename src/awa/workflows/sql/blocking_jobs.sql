-- Explains why a workflow doesn't continue. The query walks down its open steps, finds a reason for
-- their deferred, failed and available children, and keeps one job for each reason.

-- Returns the descendants that keep a workflow waiting: the deepest one for each reason.
--   held       a rule or an operation holds it
--   no_worker  no worker serves its queue, or knows its kind
--   paused     its queue is paused
--   failing    it waits for a retry
--   failed     it has failed or was cancelled, and its step waits for others or for an undo
--   signal     it is a workflow that waits for a signal
--   callback   it waits for a callback
-- index: workflow_inbox (workflow_id, step_id), deferred_jobs primary key,
--        finished_jobs_failed_children; the indexes of awa.open_steps and awa.lane_states_of
-- bound: p_max_steps open steps, their deferred children, and the last 1,000 children of each
CREATE OR REPLACE FUNCTION awa.blocking_jobs(p_workflow bigint, p_max_steps int)
RETURNS TABLE (job_id bigint, kind text, queue text, reason text)
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
#variable_conflict use_column
DECLARE
    max_children constant int := 1000;
    reasons constant text[] := '{held,no_worker,paused,failing,failed,signal,callback}';
BEGIN
    RETURN QUERY
    WITH RECURSIVE below(step_id, children) AS (
        SELECT step.step_id, step.children FROM awa.open_steps(ARRAY[p_workflow]) step
        UNION ALL
        SELECT step.step_id, step.children FROM below CROSS JOIN unnest(below.children) id_range
         CROSS JOIN LATERAL awa.open_steps(ARRAY(
               SELECT DISTINCT inbox.workflow_id FROM awa.workflow_inbox inbox
                WHERE inbox.workflow_id >= lower(id_range) AND inbox.workflow_id < upper(id_range)
                LIMIT p_max_steps)) step
    ), steps AS MATERIALIZED (
        -- The limit also ends the recursion, whose rows are computed on demand.
        SELECT below.* FROM below LIMIT p_max_steps
    ), runs AS MATERIALIZED (
        SELECT lower(id_range) AS first, upper(id_range) - 1 AS last
          FROM steps, unnest(steps.children) id_range
    ), served AS MATERIALIZED (
        SELECT DISTINCT jsonb_object_keys(worker.queues) AS queue FROM awa.runtimes worker
         WHERE worker.state = 'alive'
    ), jobs AS (
        SELECT deferred.* FROM runs CROSS JOIN LATERAL (
            SELECT deferred.job_id,
                   CASE WHEN deferred.held_by IS NOT NULL THEN 'held'
                        WHEN deferred.unknown_until = deferred.run_at THEN 'no_worker'
                        WHEN deferred.state = 'retryable' THEN 'failing'
                        WHEN deferred.state = 'waiting_external' THEN 'callback'
                        WHEN deferred.metadata -> '_awa_awaits' ? 'signals' THEN 'signal' END
                       AS reason
              FROM awa.deferred_jobs deferred
             WHERE deferred.job_id BETWEEN runs.first AND runs.last OFFSET 0) deferred
        UNION ALL
        SELECT finished.job_id, 'failed' FROM steps CROSS JOIN LATERAL (
            SELECT finished.job_id FROM awa.finished_jobs finished
             WHERE finished.parent_step = steps.step_id AND finished.state <> 'completed'
             LIMIT 1) finished
        UNION ALL
        SELECT in_lane.job_id, CASE WHEN meta.paused THEN 'paused'
                                    WHEN in_lane.queue NOT IN (SELECT served.queue FROM served)
                                         AND NOT EXISTS (
                                             SELECT FROM awa.lane_rows entry, awa.runtimes worker
                                              WHERE entry.lane_id = in_lane.lane_id
                                                AND entry.job_id = in_lane.job_id
                                                AND worker.state = 'alive'
                                                AND awa.would_claim(worker, in_lane.queue,
                                                                    entry.kind))
                                    THEN 'no_worker' END
          FROM awa.lane_states_of(ARRAY(
                   SELECT generate_series(greatest(runs.first, runs.last - max_children + 1),
                                          runs.last)
                     FROM runs LIMIT 10 * max_children)) in_lane
          LEFT JOIN awa.queue_meta meta ON meta.queue = in_lane.queue
         WHERE in_lane.state = 'available'
    )
    -- A job is younger than the workflows above it.
    SELECT job.id, job.kind::text, job.queue::text, deepest.reason
      FROM (SELECT jobs.reason, max(jobs.job_id) AS job_id FROM jobs WHERE jobs.reason IS NOT NULL
             GROUP BY jobs.reason) deepest, awa.find_job(deepest.job_id) job
     ORDER BY array_position(reasons, deepest.reason);
END $$;
