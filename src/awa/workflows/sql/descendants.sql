-- Finds workflows and their families. A step stores the ids of its children as ranges, so one scan
-- of a range finds the journals of all children in it.

-- Returns the ids of a workflow's children, of their children, and so on.
-- index: workflow_steps (workflow_id, key)
-- bound: the entries of these workflows; one probe for each run of consecutive ids
CREATE OR REPLACE FUNCTION awa.descendants(p_workflow bigint) RETURNS int8multirange
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
BEGIN
    RETURN (
        WITH RECURSIVE runs(ids) AS (
            SELECT unnest(step.children) FROM awa.workflow_steps step
             WHERE step.workflow_id = p_workflow
            UNION ALL
            SELECT below.ids FROM runs CROSS JOIN LATERAL (
                SELECT unnest(step.children) AS ids FROM awa.workflow_steps step
                 WHERE step.workflow_id >= lower(runs.ids) AND step.workflow_id < upper(runs.ids)
                OFFSET 0) below
        )
        SELECT coalesce(range_agg(runs.ids), '{}') FROM runs);
END $$;

-- Returns the given jobs that have a journal. The metadata doesn't show this, because a workflow
-- that was enqueued from SQL is only marked at the end of an attempt.
-- index: workflow_steps (workflow_id, key)
-- bound: one probe, and one for each job if a workflow lies between their ids
CREATE OR REPLACE FUNCTION awa.with_journal(p_ids bigint[]) RETURNS bigint[]
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
    first_id constant bigint := (SELECT min(step.workflow_id) FROM awa.workflow_steps step);
BEGIN
    -- Most jobs aren't workflows, so try to rule them all out at once.
    IF first_id IS NULL OR NOT EXISTS (
        SELECT FROM (SELECT min(id) AS low, max(id) AS high FROM unnest(p_ids) id) bounds
         CROSS JOIN LATERAL (
               SELECT FROM awa.workflow_steps step
                WHERE step.workflow_id BETWEEN bounds.low AND bounds.high LIMIT 1) step) THEN
        RETURN '{}';
    END IF;
    RETURN ARRAY(SELECT given.id FROM unnest(p_ids) given(id)
                  CROSS JOIN LATERAL (
                        SELECT FROM awa.workflow_steps step WHERE step.workflow_id = given.id
                         LIMIT 1) step);
END $$;
