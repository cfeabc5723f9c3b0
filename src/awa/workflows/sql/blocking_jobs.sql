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
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
#variable_conflict use_column
DECLARE
    max_children constant int := 1000;
    reasons constant text[] := '{held,no_worker,paused,failing,failed,signal,callback}';
BEGIN
    RETURN QUERY
    WITH RECURSIVE below(step_id, children) AS (
        SELECT s.step_id, s.children FROM awa.open_steps(ARRAY[p_workflow]) s
        UNION ALL
        SELECT s.step_id, s.children FROM below b CROSS JOIN unnest(b.children) r
         CROSS JOIN LATERAL awa.open_steps(ARRAY(
               SELECT DISTINCT i.workflow_id FROM awa.workflow_inbox i
                WHERE i.workflow_id >= lower(r) AND i.workflow_id < upper(r)
                LIMIT p_max_steps)) s
    ), steps AS MATERIALIZED (
        SELECT b.* FROM below b LIMIT p_max_steps
    ), runs AS MATERIALIZED (
        SELECT lower(r) AS first, upper(r) - 1 AS last FROM steps s, unnest(s.children) r
    ), served AS MATERIALIZED (
        SELECT DISTINCT jsonb_object_keys(w.queues) AS queue FROM awa.runtimes w
         WHERE w.state = 'alive'
    ), jobs AS (
        SELECT d.* FROM runs r CROSS JOIN LATERAL (
            SELECT x.job_id,
                   CASE WHEN x.held_by IS NOT NULL THEN 'held'
                        WHEN x.unknown_until = x.run_at THEN 'no_worker'
                        WHEN x.state = 'retryable' THEN 'failing'
                        WHEN x.state = 'waiting_external' THEN 'callback'
                        WHEN x.metadata -> '_awa_awaits' ? 'signals' THEN 'signal' END AS reason
              FROM awa.deferred_jobs x WHERE x.job_id BETWEEN r.first AND r.last OFFSET 0) d
        UNION ALL
        SELECT f.job_id, 'failed' FROM steps s CROSS JOIN LATERAL (
            SELECT x.job_id FROM awa.finished_jobs x
             WHERE x.parent_step = s.step_id AND x.state <> 'completed' LIMIT 1) f
        UNION ALL
        SELECT l.job_id, CASE WHEN m.paused THEN 'paused'
                              WHEN l.queue NOT IN (SELECT w.queue FROM served w)
                              THEN 'no_worker' END
          FROM awa.lane_states_of(ARRAY(
                   SELECT generate_series(greatest(r.first, r.last - max_children + 1), r.last)
                     FROM runs r LIMIT 10 * max_children)) l
          LEFT JOIN awa.queue_meta m ON m.queue = l.queue
         WHERE l.state = 'available'
    )
    -- A job is younger than the workflows above it.
    SELECT j.id, j.kind::text, j.queue::text, k.reason
      FROM (SELECT x.reason, max(x.job_id) AS job_id FROM jobs x WHERE x.reason IS NOT NULL
             GROUP BY x.reason) k, awa.find_job(k.job_id) j
     ORDER BY array_position(reasons, k.reason);
END $$;
