-- What the completion of a child does for its workflow: it lowers the count of the child's step
-- (see advance_workflows.sql), and keeps the result for replays.

-- Counts children that this transaction completes. It locks neither their workflow nor a counter.
-- index: the primary keys of workflow_steps and workflow_places
-- bound: the given rows
-- params: arrays of equal length: job, its parent_step
-- An attempt ends once and a completed job stays completed, so no child is counted twice. The
-- setting tells awa.store_results which jobs are children, so that other results need no lookup.
CREATE OR REPLACE FUNCTION awa.count_children(p_ids bigint[], p_steps bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
BEGIN
    INSERT INTO awa.workflow_inbox (workflow_id, step_id, delta)
    SELECT entry.workflow_id, counted.step, -counted.jobs
      FROM (SELECT step, count(*) AS jobs FROM unnest(p_steps) step GROUP BY step) counted
     CROSS JOIN LATERAL (SELECT entry.workflow_id FROM awa.workflow_steps entry
                          WHERE entry.id = counted.step
                         OFFSET 0) entry;
    DELETE FROM awa.workflow_places place WHERE place.job_id = ANY (p_ids);
    PERFORM set_config('awa.completed_children', (
        coalesce(nullif(current_setting('awa.completed_children', true), ''), '{}')::jsonb
        || jsonb_object(p_ids::text[], p_steps::text[]))::text, true);
END $$;

-- Copies the results of the children that this transaction has counted to their workflows, which
-- can outlive awa.job_results.
-- index: workflow_steps primary key
-- bound: the given rows
CREATE OR REPLACE FUNCTION awa.keep_child_values(p_ids bigint[], p_values json[]) RETURNS void
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
    steps constant jsonb := current_setting('awa.completed_children');
BEGIN
    INSERT INTO awa.workflow_values (workflow_id, step_id, job_id, bytes, value)
    SELECT step.workflow_id, step.id, given.id, octet_length(given.value::text), given.value
      FROM unnest(p_ids, p_values) given(id, value)
     CROSS JOIN LATERAL (SELECT step.workflow_id, step.id FROM awa.workflow_steps step
                          WHERE step.id = (steps ->> given.id::text)::bigint OFFSET 0) step
     WHERE given.value IS NOT NULL;
END $$;

-- Marks the results that can't be read, in retried workflows that have stopped with such an error.
-- Their replay then runs these children again: see was_refused in calls/child_results.py.
-- index: the primary keys of workflow_values and workflow_steps; the indexes of awa.find_job
-- bound: the results of the workflows that have failed with a WorkflowError
CREATE OR REPLACE FUNCTION awa.mark_refused_results(p_workflows bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    INSERT INTO awa.workflow_steps (workflow_id, key, type, value)
    SELECT step.workflow_id,
           format('%s#refused%s!', step.key,
                  awa.positions_in(step.children * int8multirange(int8range(0, stored.job_id)))),
           'handled', '[]'
      FROM unnest(p_workflows) given(id)
     CROSS JOIN LATERAL (SELECT FROM awa.find_job(given.id) workflow
                          WHERE workflow.errors -> -1 ->> 'kind' = 'WorkflowError' OFFSET 0) stopped
     CROSS JOIN LATERAL (SELECT result.step_id, result.job_id FROM awa.workflow_values result
                          WHERE result.workflow_id = given.id AND result.classes LIKE '% (changed)%'
                         OFFSET 0) stored
     CROSS JOIN LATERAL (SELECT entry.* FROM awa.workflow_steps entry
                          WHERE entry.id = stored.step_id OFFSET 0) step
        ON CONFLICT DO NOTHING;
END $$;
