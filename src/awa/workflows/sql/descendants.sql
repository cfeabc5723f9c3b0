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

-- Returns the nearest workflow, from this one upwards, that keeps one of these concurrency keys until
-- it ends, and the key. A failed workflow counts, because a retry would take its key again.
-- index: ready_entries (job_id); deferred_jobs, finished_jobs and workflow_steps primary keys
-- bound: the ancestors
-- The ring may have older rows of a job. During its first attempt, a workflow's row has no mark yet.
CREATE OR REPLACE FUNCTION awa.ancestor_with_key(p_workflow bigint, p_keys text[])
RETURNS TABLE (job_id bigint, kind text, key text)
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
    workflow record;
BEGIN
    job_id := p_workflow;
    WHILE job_id IS NOT NULL LOOP
        SELECT * INTO workflow FROM (
            SELECT d.kind, d.concurrency_key, d.metadata, d.parent_step FROM awa.deferred_jobs d
             WHERE d.job_id = ancestor_with_key.job_id
            UNION ALL
            SELECT f.kind, CASE f.state WHEN 'failed' THEN f.concurrency_key END, f.metadata,
                   f.parent_step
              FROM awa.finished_jobs f WHERE f.job_id = ancestor_with_key.job_id
            UNION ALL
            (SELECT r.kind, r.concurrency_key, r.metadata, r.parent_step FROM awa.ready_entries r
              WHERE r.job_id = ancestor_with_key.job_id ORDER BY r.lane_seq + 0 DESC LIMIT 1)) job
         LIMIT 1;
        IF workflow.concurrency_key = ANY (p_keys) AND awa.keeps_key(
               '{"_awa_workflow": true}' || coalesce(workflow.metadata, '{}'), 1) THEN
            kind := workflow.kind;
            key := workflow.concurrency_key;
            RETURN NEXT;
            RETURN;
        END IF;
        job_id := (SELECT step.workflow_id FROM awa.workflow_steps step
                    WHERE step.id = workflow.parent_step);
    END LOOP;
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
