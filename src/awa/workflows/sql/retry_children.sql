-- Returns the given jobs that an operation has selected but not yet changed.
-- index: the partial index of active operations; batch_operation_items primary key
-- bound: the given jobs, times the active operations
-- params: job ids; the kinds of running operations to consider (null: all, also if they are paused)
CREATE OR REPLACE FUNCTION awa.pending_in_operations(p_ids bigint[], p_kinds text[])
RETURNS bigint[]
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off
SET jit = off AS $$
BEGIN
    RETURN ARRAY(
        SELECT i.job_id FROM awa.batch_operations o
         CROSS JOIN LATERAL (SELECT x.job_id, x.state FROM awa.batch_operation_items x
                              WHERE x.operation_id = o.id AND x.job_id = ANY (p_ids)
                              ORDER BY x.job_id OFFSET 0) i
         WHERE o.state IN ('pending', 'scanning', 'running', 'paused', 'cancelling')
           AND (p_kinds IS NULL OR o.state = 'running' AND o.op_kind = ANY (p_kinds))
           AND i.state = 'pending');
END $$;

-- Locks the workflows of these steps, and returns the steps whose children must not run again now:
-- workflow_continued, workflow_cancelled, workflow_gone, or locked (try again).
-- index: both of workflow_steps; the indexes of awa.lock_jobs_set and awa.pending_in_operations
-- bound: the given steps, and the failed workflows above them
-- A running workflow may have read the failure and be about to handle it. One that is locked here
-- reads its journal only after this transaction.
CREATE OR REPLACE FUNCTION awa.closed_steps(p_steps bigint[])
RETURNS TABLE (step_id bigint, workflow_id bigint, why text)
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
#variable_conflict use_column
DECLARE
    workflows constant bigint[] := ARRAY(
        SELECT DISTINCT s.workflow_id FROM awa.workflow_steps s WHERE s.id = ANY (p_steps));
    unlocked bigint[];
    gone bigint[];
    reviving bigint[];
BEGIN
    PERFORM awa.pause_point('revive.before_locks');
    SELECT k.rest INTO unlocked FROM awa.lock_jobs_set(workflows, p_ended => true) k;
    gone := awa.gone_jobs(unlocked);
    reviving := awa.pending_in_operations(workflows, '{retry,retry_from_dlq,undo}');
    -- A new statement, so that it sees what the workflows recorded before they were locked.
    RETURN QUERY
    WITH steps AS MATERIALIZED (
        SELECT u.id, s.workflow_id, CASE WHEN f.state = 'failed' THEN f.parent_step END AS above,
               CASE WHEN s.id IS NULL OR s.workflow_id IN (SELECT unnest(gone)) THEN 'workflow_gone'
                    WHEN f.state = 'completed' OR EXISTS (
                         SELECT FROM awa.workflow_steps h
                          WHERE h.workflow_id = s.workflow_id AND h.key = s.key || '!' OFFSET 0)
                         THEN 'workflow_continued'
                    WHEN s.workflow_id IN (SELECT unnest(unlocked)) THEN 'locked'
                    WHEN f.state = 'cancelled' AND s.workflow_id IN (SELECT unnest(reviving))
                         THEN 'locked'
                    WHEN f.state = 'cancelled' THEN 'workflow_cancelled' END AS why
          FROM unnest(p_steps) u(id)
          LEFT JOIN LATERAL (SELECT x.id, x.workflow_id, x.key FROM awa.workflow_steps x
                              WHERE x.id = u.id OFFSET 0) s ON true
          LEFT JOIN LATERAL (SELECT x.state, x.parent_step FROM awa.finished_jobs x
                              WHERE x.job_id = s.workflow_id OFFSET 0) f ON true
    )
    SELECT s.id, s.workflow_id, s.why FROM steps s WHERE s.why IS NOT NULL
    UNION ALL
    -- A failed workflow is a failed child itself, which its own workflow may have handled.
    SELECT s.id, c.workflow_id, c.why
      FROM (SELECT array_agg(DISTINCT k.above) AS steps FROM steps k
             WHERE k.why IS NULL AND k.above IS NOT NULL HAVING count(*) > 0) a
     CROSS JOIN LATERAL awa.closed_steps(a.steps) c
      JOIN steps s ON s.above = c.step_id AND s.why IS NULL;
END $$;

-- Returns the ended jobs that must not run again: workflow_compensated for a workflow, and the
-- result of awa.closed_steps for a child, whose workflow is the holder.
-- index: the indexes of awa.compensated, awa.closed_steps and awa.await_descendants
-- bound: the given rows
-- params: the workflows among the revived jobs; the changes of awa.revive_jobs
CREATE OR REPLACE FUNCTION awa.refuse_families(p_workflows bigint[], p_changes awa.job_change[])
RETURNS SETOF awa.change_result
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    compensated constant bigint[] := awa.compensated(p_workflows);
    k record;
BEGIN
    RETURN QUERY SELECT * FROM awa.left_alone(
        compensated, ARRAY(SELECT 'workflow_compensated' FROM unnest(compensated)));
    WITH children AS MATERIALIZED (
        SELECT c.job_id, c.parent_step FROM unnest(p_changes) c
         WHERE c.parent_step IS NOT NULL AND awa.is_revival(c.source, c.target)
           AND c.job_id NOT IN (SELECT unnest(compensated))
    )
    SELECT array_agg(j.job_id) FILTER (WHERE s.why IS NOT NULL) AS refused,
           array_agg(s.why) FILTER (WHERE s.why IS NOT NULL) AS whys,
           array_agg(s.workflow_id) FILTER (WHERE s.why IS NOT NULL) AS holders,
           array_agg(j.job_id) FILTER (WHERE s.why IS NULL) AS ids,
           array_agg(j.parent_step) FILTER (WHERE s.why IS NULL) AS steps INTO k
      -- A full join prevents a nested loop. It adds no rows, because each step has a job.
      FROM children j
      FULL JOIN awa.closed_steps(ARRAY(SELECT DISTINCT x.parent_step FROM children x)) s
        ON s.step_id = j.parent_step
     WHERE EXISTS (SELECT FROM children);
    RETURN QUERY SELECT * FROM awa.left_alone(k.refused, k.whys, k.holders);
    PERFORM awa.await_descendants(k.ids, k.steps);
END $$;

-- Keeps the workflows further up from handling the failure of a workflow whose children are about
-- to run again. Their steps get the chore `await`, which lasts until these children have ended.
-- index: the primary keys of workflow_steps and finished_jobs
-- bound: the given rows, and the failed workflows above them
-- params: arrays of equal length: job, its parent_step (null: leave this job out)
CREATE OR REPLACE FUNCTION awa.await_descendants(p_ids bigint[], p_steps bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    WITH RECURSIVE steps(id, workflow_id, jobs, is_above) AS (
        SELECT k.step, (SELECT x.workflow_id FROM awa.workflow_steps x WHERE x.id = k.step),
               k.jobs, false
          FROM (SELECT u.step, range_agg(int8range(u.id, u.id + 1)) AS jobs
                  FROM unnest(p_ids, p_steps) u(id, step) WHERE u.step IS NOT NULL
                 GROUP BY u.step) k
        UNION ALL
        SELECT f.parent_step,
               (SELECT x.workflow_id FROM awa.workflow_steps x WHERE x.id = f.parent_step),
               s.jobs, true
          FROM steps s CROSS JOIN LATERAL (SELECT x.state, x.parent_step FROM awa.finished_jobs x
                                            WHERE x.job_id = s.workflow_id OFFSET 0) f
         WHERE f.state = 'failed'
    )
    INSERT INTO awa.workflow_chores (workflow_id, step_id, action, children)
    SELECT s.workflow_id, s.id, 'await', range_agg(r) FROM steps s, unnest(s.jobs) r
     WHERE s.is_above AND s.workflow_id IS NOT NULL GROUP BY s.workflow_id, s.id;
END $$;

-- Asks the leader to retry the children of retried workflows, starting at children_at (null: now).
-- For a workflow whose cancellation was undone, the leader restores the children instead.
-- index: the indexes of awa.open_steps; both of finished_jobs for children
-- bound: the given rows
-- params: workflows that had ended; the changes that awa.revive_jobs has applied
CREATE OR REPLACE FUNCTION awa.resume_workflows(p_workflows bigint[], p_changes awa.job_change[])
RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    revived constant bigint[] := ARRAY(SELECT unnest(p_workflows)
                                       INTERSECT SELECT c.job_id FROM unnest(p_changes) c);
BEGIN
    DELETE FROM awa.revived_children r WHERE r.workflow_id = ANY (revived);
    DELETE FROM awa.workflow_chores c WHERE c.id = ANY (ARRAY(
        SELECT x.id FROM awa.workflow_chores x
         WHERE x.workflow_id = ANY (revived) AND x.action = 'compensate' FOR UPDATE SKIP LOCKED));
    INSERT INTO awa.workflow_chores (workflow_id, step_id, children, action, run_at)
    SELECT s.workflow_id, s.step_id, s.children,
           CASE WHEN c.is_retry THEN 'retry' ELSE 'restore' END, c.children_at
      FROM awa.open_steps(revived) s JOIN unnest(p_changes) c ON c.job_id = s.workflow_id
     WHERE EXISTS (SELECT FROM awa.finished_jobs f
                    WHERE f.parent_step = s.step_id AND f.state <> 'completed' OFFSET 0);
END $$;

-- Returns the workflow to retry instead of a failed or cancelled child: the highest above it that
-- has failed without handling the failure below. Nulls if there is none.
-- index: both of workflow_steps; finished_jobs primary key
-- bound: the failed workflows above the job
CREATE OR REPLACE FUNCTION awa.failed_workflow_of(p_id bigint, OUT id bigint, OUT kind text)
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
BEGIN
    SELECT coalesce(above.id, w.job_id), coalesce(above.kind, w.kind) INTO id, kind
      FROM awa.finished_jobs c
      JOIN awa.workflow_steps s ON s.id = c.parent_step
      JOIN awa.finished_jobs w ON w.job_id = s.workflow_id
     CROSS JOIN awa.failed_workflow_of(w.job_id) above
     WHERE c.job_id = p_id AND nullif(w.state, 'failed') IS NULL
       AND NOT EXISTS (SELECT FROM awa.workflow_steps h
                        WHERE h.workflow_id = s.workflow_id AND h.key = s.key || '!');
END $$;
