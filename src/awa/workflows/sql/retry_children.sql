-- Keeps a family consistent when one of its ended jobs is revived by a retry or an undo.
--
-- A child may run again only while no workflow above it has handled its failure. A workflow may run
-- again unless it has been compensated, and the leader then revives its children.

-- Returns the given jobs that an operation has selected but not yet changed.
-- index: the partial index of active operations; batch_operation_blocks primary key
-- bound: the given jobs, times the active operations
-- params: job ids; the kinds of running operations to consider (null: all, also if they are paused)
CREATE OR REPLACE FUNCTION awa.pending_in_operations(p_ids bigint[], p_kinds text[])
RETURNS bigint[]
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
BEGIN
    RETURN ARRAY(
        SELECT item.job_id FROM awa.batch_operations operation
         CROSS JOIN awa.items_of(operation.id, p_ids) item
         WHERE operation.state IN ('pending', 'scanning', 'running', 'paused', 'cancelling')
           AND (p_kinds IS NULL
                OR operation.state = 'running' AND operation.op_kind = ANY (p_kinds))
           AND item.state = 'pending');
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
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
#variable_conflict use_column
DECLARE
    workflows constant bigint[] := ARRAY(
        SELECT DISTINCT step.workflow_id FROM awa.workflow_steps step
         WHERE step.id = ANY (p_steps));
    unlocked bigint[];
    gone bigint[];
    reviving bigint[];
BEGIN
    PERFORM awa.pause_point('revive.before_locks');
    SELECT step.rest INTO unlocked FROM awa.lock_jobs_set(workflows, p_ended => true) step;
    gone := awa.gone_jobs(unlocked);
    reviving := awa.pending_in_operations(workflows, '{retry,retry_from_dlq,undo}');
    -- A new statement, so that it sees what the workflows recorded before they were locked.
    RETURN QUERY
    WITH steps AS MATERIALIZED (
        SELECT given.id, step.workflow_id,
               CASE WHEN finished.state = 'failed' THEN finished.parent_step END AS above,
               CASE WHEN step.id IS NULL OR step.workflow_id IN (SELECT unnest(gone))
                    THEN 'workflow_gone'
                    WHEN finished.state = 'completed' OR EXISTS (
                         SELECT FROM awa.workflow_steps handled
                          WHERE handled.workflow_id = step.workflow_id
                            AND handled.key = step.key || '!' OFFSET 0)
                         THEN 'workflow_continued'
                    WHEN step.workflow_id IN (SELECT unnest(unlocked)) THEN 'locked'
                    WHEN finished.state = 'cancelled'
                         AND step.workflow_id IN (SELECT unnest(reviving))
                         THEN 'locked'
                    WHEN finished.state = 'cancelled' THEN 'workflow_cancelled' END AS why
          FROM unnest(p_steps) given(id)
          LEFT JOIN LATERAL (SELECT step.id, step.workflow_id, step.key FROM awa.workflow_steps step
                              WHERE step.id = given.id OFFSET 0) step ON true
          LEFT JOIN LATERAL (
               SELECT finished.state, finished.parent_step FROM awa.finished_jobs finished
                WHERE finished.job_id = step.workflow_id OFFSET 0) finished ON true
    )
    SELECT step.id, step.workflow_id, step.why FROM steps step WHERE step.why IS NOT NULL
    UNION ALL
    -- A failed workflow is a failed child itself, which its own workflow may have handled.
    -- HAVING ends the recursion if there is no such workflow.
    SELECT step.id, closed.workflow_id, closed.why
      FROM (SELECT array_agg(DISTINCT step.above) AS steps FROM steps step
             WHERE step.why IS NULL AND step.above IS NOT NULL HAVING count(*) > 0) parents
     CROSS JOIN LATERAL awa.closed_steps(parents.steps) closed
      JOIN steps step ON step.above = closed.step_id AND step.why IS NULL;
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
    judged record;
BEGIN
    RETURN QUERY SELECT * FROM awa.left_alone(
        compensated, ARRAY(SELECT 'workflow_compensated' FROM unnest(compensated)));
    WITH children AS MATERIALIZED (
        SELECT change.job_id, change.parent_step FROM unnest(p_changes) change
         WHERE change.parent_step IS NOT NULL AND awa.is_revival(change.source, change.target)
           AND change.job_id NOT IN (SELECT unnest(compensated))
    )
    SELECT array_agg(children.job_id) FILTER (WHERE closed.why IS NOT NULL) AS refused,
           array_agg(closed.why) FILTER (WHERE closed.why IS NOT NULL) AS whys,
           array_agg(closed.workflow_id) FILTER (WHERE closed.why IS NOT NULL) AS holders,
           array_agg(children.job_id) FILTER (WHERE closed.why IS NULL) AS ids,
           array_agg(children.parent_step) FILTER (WHERE closed.why IS NULL) AS steps INTO judged
      -- A full join prevents a nested loop. It adds no rows, because each step has a job.
      FROM children
      FULL JOIN awa.closed_steps(ARRAY(SELECT DISTINCT children.parent_step FROM children)) closed
        ON closed.step_id = children.parent_step
     WHERE EXISTS (SELECT FROM children);
    RETURN QUERY SELECT * FROM awa.left_alone(judged.refused, judged.whys, judged.holders);
    PERFORM awa.await_descendants(judged.ids, judged.steps);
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
        SELECT by_step.step, (SELECT entry.workflow_id FROM awa.workflow_steps entry
                               WHERE entry.id = by_step.step),
               by_step.jobs, false
          FROM (SELECT given.step, range_agg(int8range(given.id, given.id + 1)) AS jobs
                  FROM unnest(p_ids, p_steps) given(id, step) WHERE given.step IS NOT NULL
                 GROUP BY given.step) by_step
        UNION ALL
        SELECT finished.parent_step,
               (SELECT entry.workflow_id FROM awa.workflow_steps entry
                 WHERE entry.id = finished.parent_step),
               steps.jobs, true
          FROM steps
         CROSS JOIN LATERAL (
               SELECT finished.state, finished.parent_step FROM awa.finished_jobs finished
                WHERE finished.job_id = steps.workflow_id OFFSET 0) finished
         WHERE finished.state = 'failed'
    )
    INSERT INTO awa.workflow_chores (workflow_id, step_id, action, children)
    SELECT steps.workflow_id, steps.id, 'await', range_agg(id_range)
      FROM steps, unnest(steps.jobs) id_range
     WHERE steps.is_above AND steps.workflow_id IS NOT NULL GROUP BY steps.workflow_id, steps.id;
END $$;

-- Asks the leader to retry the children of retried workflows, starting at children_at (null: now).
-- For a workflow whose cancellation was undone, the leader restores the children instead.
-- The children of a workflow that waits for a place in a window wait with it.
-- index: the indexes of awa.open_steps; both of finished_jobs for children
-- bound: the given rows
-- params: workflows that had ended; the changes that awa.revive_jobs has applied
CREATE OR REPLACE FUNCTION awa.resume_workflows(p_workflows bigint[], p_changes awa.job_change[])
RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    revived constant bigint[] := ARRAY(SELECT unnest(p_workflows)
                                       INTERSECT SELECT change.job_id
                                                   FROM unnest(p_changes) change);
BEGIN
    PERFORM awa.mark_refused_results(revived);
    DELETE FROM awa.revived_children revival WHERE revival.workflow_id = ANY (revived);
    DELETE FROM awa.workflow_chores chore WHERE chore.id = ANY (ARRAY(
        SELECT locked.id FROM awa.workflow_chores locked
         WHERE locked.workflow_id = ANY (revived) AND locked.action = 'compensate'
           FOR UPDATE SKIP LOCKED));
    INSERT INTO awa.workflow_chores (workflow_id, step_id, children, action, run_at, due_at)
    SELECT step.workflow_id, step.step_id, step.children,
           CASE WHEN change.is_retry THEN 'retry' ELSE 'restore' END, change.children_at,
           CASE WHEN awa.awaits_turn(change.parent_step, change.run_at) THEN change.run_at
                ELSE clock_timestamp() END
      FROM awa.open_steps(revived) step JOIN unnest(p_changes) change
        ON change.job_id = step.workflow_id
     WHERE EXISTS (SELECT FROM awa.finished_jobs finished
                    WHERE finished.parent_step = step.step_id AND finished.state <> 'completed'
                   OFFSET 0);
END $$;

-- Returns the workflow to retry instead of a failed or cancelled child: the highest above it that
-- has failed without handling the failure below. Nulls if there is none.
-- index: both of workflow_steps; finished_jobs primary key
-- bound: the failed workflows above the job
CREATE OR REPLACE FUNCTION awa.failed_workflow_of(p_id bigint, OUT id bigint, OUT kind text)
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
BEGIN
    SELECT coalesce(above.id, workflow.job_id), coalesce(above.kind, workflow.kind) INTO id, kind
      FROM awa.finished_jobs child
      JOIN awa.workflow_steps step ON step.id = child.parent_step
      JOIN awa.finished_jobs workflow ON workflow.job_id = step.workflow_id
     CROSS JOIN awa.failed_workflow_of(workflow.job_id) above
     WHERE child.job_id = p_id AND nullif(workflow.state, 'failed') IS NULL
       AND NOT EXISTS (SELECT FROM awa.workflow_steps handled
                        WHERE handled.workflow_id = step.workflow_id
                          AND handled.key = step.key || '!');
END $$;

-- Returns the failed and cancelled descendants of the sequential workflows that are overtaken. They
-- do the work of their workflow, so a retry skips them with it.
-- index: finished_jobs_failed_children; primary keys of workflow_steps and finished_jobs
-- bound: the failed workflows above the jobs; if one is sequential, as awa.overtaken_jobs
-- params: the jobs to examine (null: all)
CREATE OR REPLACE FUNCTION awa.overtaken_descendants(p_ids bigint[]) RETURNS int8multirange
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_custom_plan AS $$
BEGIN
    RETURN (
        WITH RECURSIVE ancestors(descendants, job_id, parent_step, is_sequential) AS (
            SELECT range_agg(int8range(child.job_id, child.job_id + 1)), NULL::bigint,
                   child.parent_step, false
              FROM awa.finished_jobs child
             WHERE child.parent_step IS NOT NULL AND child.state <> 'completed'
               AND (p_ids IS NULL OR child.job_id = ANY (p_ids))
             GROUP BY child.parent_step
            UNION ALL
            SELECT below.descendants, workflow.*
              FROM ancestors below CROSS JOIN LATERAL (
                   SELECT workflow.job_id, workflow.parent_step,
                          workflow.metadata ? '_awa_sequential'
                     FROM awa.workflow_steps step
                     JOIN awa.finished_jobs workflow ON workflow.job_id = step.workflow_id
                    WHERE step.id = below.parent_step AND workflow.state = 'failed'
                   OFFSET 0) workflow
        )
        SELECT coalesce(range_agg(descendants), '{}') FROM ancestors
         WHERE is_sequential AND job_id <@ (SELECT awa.overtaken_jobs(
                   ARRAY(SELECT DISTINCT job_id FROM ancestors WHERE is_sequential))));
END $$;

-- Returns the dead letters that a retry of these workflows leaves failed: among their children, and
-- below the children that have failed.
-- index: the indexes of awa.open_steps; finished_jobs_failed_children; dlq_entries primary key
-- bound: the failed descendants
CREATE OR REPLACE FUNCTION awa.dead_descendants(p_workflows bigint[]) RETURNS SETOF bigint
LANGUAGE sql STABLE SET enable_seqscan = off AS $$
    WITH RECURSIVE failed(id, is_descendant, is_workflow) AS (
        SELECT unnest(p_workflows), false, true
        UNION
        SELECT child.job_id, true, child.metadata ? '_awa_workflow'
          FROM failed CROSS JOIN LATERAL awa.open_steps(ARRAY[failed.id]) step CROSS JOIN LATERAL (
               SELECT child.job_id, child.state, child.metadata FROM awa.finished_jobs child
                WHERE child.parent_step = step.step_id AND child.state <> 'completed'
               OFFSET 0) child
         WHERE failed.is_workflow AND child.state = 'failed'
    )
    SELECT failed.id FROM failed
     WHERE failed.is_descendant
       AND EXISTS (SELECT FROM awa.dlq_entries letter WHERE letter.job_id = failed.id OFFSET 0);
$$;
