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

-- Returns this workflow and those above it that keep a concurrency key, the nearest first. A failed
-- workflow counts, because a retry would take its key again. The state is null in a lane.
-- index: ready_entries (job_id); deferred_jobs, finished_jobs and workflow_steps primary keys
-- bound: the ancestors
-- The ring may have older rows of a job. During its first attempt, a workflow's row has no mark yet.
CREATE OR REPLACE FUNCTION awa.keyed_ancestors(p_workflow bigint)
RETURNS TABLE (job_id bigint, kind text, state text, key text, permits int, has_turn boolean)
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
    ancestor bigint := p_workflow;
    workflow record;
BEGIN
    WHILE ancestor IS NOT NULL LOOP
        SELECT * INTO workflow FROM (
            SELECT d.kind, d.state, d.concurrency_key, d.concurrency_limit, d.has_turn, d.metadata,
                   d.parent_step
              FROM awa.deferred_jobs d WHERE d.job_id = ancestor
            UNION ALL
            SELECT f.kind, f.state, CASE f.state WHEN 'failed' THEN f.concurrency_key END,
                   f.concurrency_limit, NULL, f.metadata, f.parent_step
              FROM awa.finished_jobs f WHERE f.job_id = ancestor
            UNION ALL
            (SELECT r.kind, NULL, r.concurrency_key, r.concurrency_limit, NULL, r.metadata,
                    r.parent_step
               FROM awa.ready_entries r WHERE r.job_id = ancestor
              ORDER BY r.lane_seq + 0 DESC LIMIT 1)) job
         LIMIT 1;
        IF workflow.concurrency_key IS NOT NULL AND (
               awa.is_sequential(workflow.concurrency_key, workflow.metadata)
               OR awa.keeps_key('{"_awa_workflow": true}' || coalesce(workflow.metadata, '{}'), 1))
        THEN
            RETURN QUERY SELECT ancestor, workflow.kind, workflow.state, workflow.concurrency_key,
                                workflow.concurrency_limit::int, workflow.has_turn IS TRUE;
        END IF;
        ancestor := (SELECT step.workflow_id FROM awa.workflow_steps step
                      WHERE step.id = workflow.parent_step);
    END LOOP;
END $$;

-- Returns the nearest workflow, from this one upwards, whose key leaves no permit for a new child,
-- and the key.
-- index: the indexes of awa.keyed_ancestors
-- params: the workflow; the keys of its new children, and their limits (null: 1)
CREATE OR REPLACE FUNCTION awa.ancestor_with_key(p_workflow bigint, p_keys text[],
                                                 p_limits int[] DEFAULT NULL)
RETURNS TABLE (job_id bigint, kind text, key text)
LANGUAGE sql STABLE AS $$
    SELECT above.job_id, above.kind, above.key
      FROM (SELECT ancestor.*, count(*) OVER (PARTITION BY ancestor.key) AS used
              FROM awa.keyed_ancestors(p_workflow) ancestor) above
      JOIN unnest(p_keys, p_limits) child(key, permits) ON child.key = above.key
     WHERE above.used >= coalesce(child.permits, 1)
     ORDER BY above.job_id DESC LIMIT 1;
$$;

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
