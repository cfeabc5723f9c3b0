-- A workflow fails if the cancellation of its child isn't undone in time. A later undo must not run
-- the child for nothing. It retries the workflows above the child if only the undone operation has
-- failed them, and otherwise skips the child.

-- Returns whether a workflow has failed only because of children that an undo of the operation
-- restores, and can run again.
-- index: finished_jobs_failed_children; finished_jobs, batch_operation_blocks and unique_keys
--        primary keys; the indexes of awa.open_steps and awa.copies_of
-- bound: the failed and cancelled descendants
CREATE OR REPLACE FUNCTION awa.is_failed_only_by(p_operation uuid, p_workflow bigint)
RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM awa.finished_jobs workflow
         WHERE workflow.job_id = p_workflow AND workflow.errors -> -1 ->> 'kind' = 'ChildFailed'
           AND NOT EXISTS (SELECT FROM awa.copies_of(p_workflow))
           AND NOT EXISTS (SELECT FROM awa.unique_keys held
                            WHERE held.key = awa.held_key(workflow.unique_key, workflow.queue)
                              AND held.job_id <> p_workflow)
    ) AND coalesce((
        SELECT bool_and(CASE child.state
                   WHEN 'failed' THEN awa.is_failed_only_by(p_operation, child.job_id)
                   ELSE awa.is_restorable(p_operation, child.job_id) END)
          FROM awa.open_steps(ARRAY[p_workflow]) step
         CROSS JOIN LATERAL (SELECT job_id, state FROM awa.finished_jobs
                              WHERE parent_step = step.step_id AND state <> 'completed'
                             OFFSET 0) child), false);
END $$;

-- Returns whether a job is as the operation has cancelled it, and no later decision keeps it so.
-- index: batch_operation_blocks and finished_jobs primary keys; the indexes of awa.compensated
CREATE OR REPLACE FUNCTION awa.is_restorable(p_operation uuid, p_id bigint) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM awa.item_of(p_operation, p_id) item JOIN awa.finished_jobs job USING (job_id)
         WHERE item.state = 'processed'
           AND item.before ->> 'state' NOT IN ('failed', 'cancelled', 'running')
           AND awa.is_as_ended(item, job.finalized_at)
           AND NOT EXISTS (SELECT FROM awa.cancelled_again_since(p_id, item.before, item.lane_id,
                                                                 item.processed_at))
           AND awa.compensated(ARRAY[p_id]) = '{}');
END $$;

-- Returns a row for each failed workflow with cancelled children among the given jobs: these
-- children, and the workflows to retry for them. `workflows` is null if one of them stays failed.
-- index: finished_jobs and workflow_steps primary keys; the indexes of awa.is_failed_only_by
-- bound: the given jobs, and the descendants of the failed workflows above them
CREATE OR REPLACE FUNCTION awa.failures_to_undo(p_operation uuid, p_ids bigint[])
RETURNS TABLE (children bigint[], workflows bigint[])
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
BEGIN
    RETURN QUERY
    WITH RECURSIVE steps AS MATERIALIZED (
        SELECT child.parent_step AS id, array_agg(child.job_id) AS children
          FROM (SELECT * FROM awa.finished_jobs WHERE job_id = ANY (p_ids) OFFSET 0) child
         WHERE child.state = 'cancelled' AND child.parent_step IS NOT NULL
         GROUP BY child.parent_step
    ), above(step_id, workflow_id, next_step) AS (
        SELECT id, NULL::bigint, id FROM steps
        UNION ALL
        SELECT below.step_id, workflow.*
          FROM above below
         CROSS JOIN LATERAL (SELECT ended.job_id, ended.parent_step
                               FROM awa.workflow_steps step
                               JOIN awa.finished_jobs ended ON ended.job_id = step.workflow_id
                              WHERE step.id = below.next_step AND ended.state = 'failed'
                             OFFSET 0) workflow
    ), failed AS MATERIALIZED (
        SELECT workflow_id, array_agg(step_id) AS step_ids,
               awa.is_failed_only_by(p_operation, workflow_id) AS is_retried
          FROM above WHERE workflow_id IS NOT NULL GROUP BY workflow_id
    )
    -- A full join prevents a nested loop.
    SELECT steps.children, judged.ids
      FROM (SELECT step_id, CASE WHEN bool_and(is_retried) THEN array_agg(workflow_id) END AS ids
              FROM failed, unnest(step_ids) step_id GROUP BY step_id) judged
      FULL JOIN steps ON steps.id = judged.step_id
     WHERE coalesce(judged.step_id, 0) > 0;
END $$;

-- Returns the children of an operation whose failed workflows an undo retries, or doesn't retry.
-- index: the indexes of awa.jobs_of_operation and awa.failures_to_undo
-- bound: the items of the operation
CREATE OR REPLACE FUNCTION awa.children_of_failed(p_operation uuid, p_is_retried boolean)
RETURNS int8multirange
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT coalesce(range_agg(int8range(id, id + 1)), '{}')
              FROM awa.failures_to_undo(p_operation, ARRAY(
                       SELECT item.job_id FROM awa.batch_operation_items item
                        WHERE item.operation_id = p_operation AND item.state = 'processed'
                          AND item.before -> 'error' = 'null')) failure,
                   unnest(failure.children) id
             WHERE (failure.workflows IS NOT NULL) = p_is_retried);
END $$;

-- Retries the failed workflows above the children that an undo is about to restore. Returns the
-- children that it must leave: workflow_failed, or a result of awa.closed_steps.
-- moves: failed -> available
-- index: the indexes of awa.closed_steps, awa.failures_to_undo and awa.restore_jobs
-- bound: as awa.failures_to_undo
-- params: the operation to undo; locked jobs, and their values of `before`
CREATE OR REPLACE FUNCTION awa.undo_failures(p_operation uuid, p_ids bigint[], p_befores jsonb[])
RETURNS SETOF awa.change_result
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
    -- Removing the error keeps a workflow from retrying children that the undo doesn't cover.
    as_before constant jsonb := jsonb_build_object('state', 'available', 'error', NULL,
                                                   'run_at', clock_timestamp());
    children record;
    closed awa.change_result[];
    failure record;
    failed bigint[];
    refusal text;
BEGIN
    SELECT array_agg(child.job_id) AS ids, array_agg(child.parent_step) AS steps INTO children
      FROM (SELECT * FROM awa.finished_jobs
             WHERE job_id = ANY (ARRAY(SELECT id FROM unnest(p_ids, p_befores) given(id, before)
                                        WHERE before -> 'error' = 'null')) OFFSET 0) child
     WHERE child.parent_step IS NOT NULL;
    IF children.ids IS NULL THEN RETURN; END IF;
    -- This locks the workflows, so none of them fails or is retried after the check below.
    closed := ARRAY(
        SELECT result
          FROM (SELECT step, array_agg(id) AS ids
                  FROM unnest(children.ids, children.steps) child(id, step) GROUP BY step) family
          FULL JOIN awa.closed_steps(ARRAY(SELECT DISTINCT unnest(children.steps))) refused
            ON refused.step_id = family.step,
               unnest(family.ids) id,
               awa.not_moved(id, refused.why, NULL, refused.workflow_id) result
         WHERE coalesce(refused.why, '') > '');
    RETURN QUERY SELECT * FROM unnest(closed);
    FOR failure IN
        SELECT * FROM awa.failures_to_undo(p_operation, ARRAY(
            SELECT unnest(children.ids) EXCEPT SELECT job_id FROM unnest(closed)))
    LOOP
        -- An earlier round may have retried some of them.
        failed := ARRAY(SELECT ended.job_id FROM awa.finished_jobs ended
                         WHERE ended.job_id = ANY (failure.workflows));
        refusal := CASE WHEN failure.workflows IS NULL THEN 'workflow_failed' END;
        IF failed <> '{}' THEN
            SELECT CASE result.outcome WHEN 'locked' THEN 'locked' ELSE 'workflow_failed' END
              INTO refusal
              FROM awa.restore_jobs(failed, NULL, NULL, NULL,
                                    array_fill(as_before, ARRAY[cardinality(failed)])) result
             WHERE result.outcome <> 'moved' LIMIT 1;
        END IF;
        RETURN QUERY SELECT result.*
                       FROM unnest(failure.children) id, awa.not_moved(id, refusal) result
                      WHERE refusal IS NOT NULL;
    END LOOP;
END $$;
