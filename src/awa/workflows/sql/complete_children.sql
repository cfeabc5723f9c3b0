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
