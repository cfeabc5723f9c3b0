-- The progress of a workflow that waits for an awa.gather, and reports none itself. The `gather` in
-- its _awa_awaits has the counts of the branches, and the keys of the `steps` whose children are
-- counted here. Only this progress has a `total`.

-- Returns one row: how many calls a gather has, and how many have completed and failed.
-- index: workflow_steps (workflow_id, key); workflow_inbox (workflow_id, step_id);
--        finished_jobs_failed_children; workflow_values (step_id)
-- bound: the awaited steps and their failures
-- params: the workflow; the `gather` in its _awa_awaits, or else its last progress
CREATE OR REPLACE FUNCTION awa.gather_counts(p_workflow bigint, p_gather jsonb)
RETURNS TABLE (total numeric, completed numeric, failed numeric)
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT (p_gather -> 'total')::numeric + coalesce(sum(step.child_count), 0),
           (p_gather -> 'completed')::numeric
               + coalesce(sum(step.child_count - step.not_completed - step.deleted), 0),
           (p_gather -> 'failed')::numeric + coalesce(sum(step.unsuccessful + step.deleted), 0)
      FROM jsonb_path_query(p_gather, '$.steps[*]') step_key CROSS JOIN LATERAL (
           SELECT step.child_count,
                  (SELECT coalesce(sum(inbox.delta), 0) FROM awa.workflow_inbox inbox
                    WHERE inbox.workflow_id = step.workflow_id AND inbox.step_id = step.id)
                      AS not_completed,
                  (SELECT count(*) FROM awa.finished_jobs child
                    WHERE child.parent_step = step.id AND child.state <> 'completed')
                      AS unsuccessful,
                  (SELECT count(*) FROM awa.workflow_values stored
                    WHERE stored.step_id = step.id AND stored.error IS NOT NULL) AS deleted
             FROM awa.workflow_steps step
            WHERE step.workflow_id = p_workflow AND step.key = step_key #>> '{}' OFFSET 0) step;
END;

-- Returns a value if it has the counts of a gather. Any program can write metadata.
CREATE OR REPLACE FUNCTION awa.checked_counts(p_counts jsonb) RETURNS jsonb
LANGUAGE sql IMMUTABLE
    RETURN CASE WHEN p_counts @? 'strict $ ? (@.total + 0 >= @.completed + @.failed)'
                THEN p_counts END;

-- Returns whether a workflow has reported a progress itself.
CREATE OR REPLACE FUNCTION awa.has_own_progress(p_metadata jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE
    RETURN (jsonb_typeof(p_metadata -> '_awa_progress') = 'object'
            AND NOT p_metadata -> '_awa_progress' ? 'total') IS TRUE;

-- Returns the progress of a gather with these counts, or null if it has no calls.
CREATE OR REPLACE FUNCTION awa.gather_progress(p_total numeric, p_completed numeric,
                                               p_failed numeric) RETURNS jsonb
LANGUAGE sql STABLE
    RETURN CASE WHEN p_total > 0 THEN jsonb_build_object(
        'percent', trunc(100 * (p_completed + p_failed) / p_total, 2),
        'message', format('%s of %s calls have ended', p_completed + p_failed, p_total),
        'total', p_total, 'completed', p_completed, 'failed', p_failed) END;

-- Stores the progress of the given workflows that wait for a gather, or were cancelled during one.
-- It waits for no lock.
-- index: deferred_jobs primary key; the indexes of awa.gather_counts and
--        awa.report_cancelled_gathers
-- bound: the awaited steps and their failures
CREATE OR REPLACE FUNCTION awa.report_gathers(p_ids bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    cancelled constant bigint[] := ARRAY(
        SELECT workflow.job_id FROM awa.finished_jobs workflow
         WHERE workflow.job_id = ANY (p_ids) AND nullif(workflow.state, 'cancelled') IS NULL);
BEGIN
    WITH workflows AS MATERIALIZED (
        SELECT workflow.job_id, workflow.metadata #> '{_awa_awaits,gather}' AS gather
          FROM awa.deferred_jobs workflow
         WHERE workflow.job_id = ANY (p_ids) AND NOT awa.has_own_progress(workflow.metadata)
           AND awa.checked_counts(workflow.metadata #> '{_awa_awaits,gather}') IS NOT NULL
           FOR UPDATE SKIP LOCKED
    ), reports AS MATERIALIZED (
        SELECT workflow.job_id,
               awa.gather_progress(calls.total, calls.completed, calls.failed) AS progress
          FROM workflows workflow, awa.gather_counts(workflow.job_id, workflow.gather) calls
    )
    UPDATE awa.deferred_jobs workflow
       SET metadata = workflow.metadata || jsonb_build_object('_awa_progress', report.progress)
      FROM reports report
     WHERE workflow.job_id = report.job_id AND workflow.job_id = ANY (p_ids)
       AND report.progress IS NOT NULL
       AND workflow.metadata -> '_awa_progress' IS DISTINCT FROM report.progress;
    IF cancelled <> '{}' THEN PERFORM awa.report_cancelled_gathers(cancelled); END IF;
END $$;

-- Stores the progress of cancelled workflows. Their branches never continue, so a call is only
-- open for as long as a child is. A locked workflow gets another event, because no later one may
-- come.
-- index: finished_jobs primary key; the indexes of awa.gather_counts
-- bound: the open steps and their failures
-- Its lock doesn't hold up awa.cancel_children.
CREATE OR REPLACE FUNCTION awa.report_cancelled_gathers(p_ids bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    WITH workflows AS MATERIALIZED (
        SELECT workflow.job_id, workflow.metadata FROM awa.finished_jobs workflow
         WHERE workflow.job_id = ANY (p_ids) FOR NO KEY UPDATE SKIP LOCKED
    ), postponed AS (
        INSERT INTO awa.workflow_inbox (workflow_id)
        SELECT unnest(p_ids) EXCEPT SELECT workflow.job_id FROM workflows workflow
    ), reports AS MATERIALIZED (
        SELECT workflow.job_id, awa.gather_progress(
                   calls.total, calls.completed,
                   greatest(calls.failed, calls.total - calls.completed - children.open))
                   AS progress
          FROM workflows workflow
         CROSS JOIN awa.gather_counts(workflow.job_id, awa.checked_counts(coalesce(
                   workflow.metadata #> '{_awa_awaits,gather}',
                   workflow.metadata -> '_awa_progress'))) calls
         CROSS JOIN LATERAL (
               SELECT coalesce(sum(inbox.delta - (SELECT count(*) FROM awa.finished_jobs child
                                                   WHERE child.parent_step = inbox.step_id
                                                     AND child.state <> 'completed')), 0)
                 FROM (SELECT event.step_id, sum(event.delta) AS delta FROM awa.workflow_inbox event
                        WHERE event.workflow_id = workflow.job_id GROUP BY event.step_id) inbox
               ) children(open)
         WHERE NOT awa.has_own_progress(workflow.metadata)
    )
    UPDATE awa.finished_jobs workflow
       SET metadata = workflow.metadata || jsonb_build_object('_awa_progress', report.progress)
      FROM reports report
     WHERE workflow.job_id = report.job_id AND workflow.job_id = ANY (p_ids)
       AND report.progress IS NOT NULL
       AND workflow.metadata -> '_awa_progress' IS DISTINCT FROM report.progress;
END $$;
