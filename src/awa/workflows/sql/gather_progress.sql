-- The progress of a workflow that waits for an awa.gather, and reports none itself. The `gather` in
-- its _awa_awaits has the counts of the branches, and the keys of the `steps` whose children are
-- counted here. Only this progress has a `total`.

-- Stores the progress of the given workflows that wait for a gather. It waits for no lock.
-- index: deferred_jobs primary key; workflow_steps (workflow_id, key); workflow_inbox (workflow_id,
--        step_id); finished_jobs_failed_children; workflow_values (step_id)
-- bound: the awaited steps and their failures
CREATE OR REPLACE FUNCTION awa.report_gathers(p_ids bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    WITH workflows AS MATERIALIZED (
        SELECT workflow.job_id, workflow.metadata #> '{_awa_awaits,gather}' AS gather
          FROM awa.deferred_jobs workflow
         WHERE workflow.job_id = ANY (p_ids)
           -- Any program can write metadata, so check the counts before the casts.
           AND workflow.metadata @? 'strict $._awa_awaits.gather
                                     ? (@.total + 0 >= @.completed + @.failed)'
           AND (jsonb_typeof(workflow.metadata -> '_awa_progress') = 'object'
                AND NOT workflow.metadata -> '_awa_progress' ? 'total') IS NOT TRUE
           FOR UPDATE SKIP LOCKED
    ), counts AS MATERIALIZED (
        SELECT workflow.job_id,
               (workflow.gather -> 'total')::numeric + children.total AS total,
               (workflow.gather -> 'completed')::numeric + children.completed AS completed,
               (workflow.gather -> 'failed')::numeric + children.failed AS failed
          FROM workflows workflow CROSS JOIN LATERAL (
               SELECT coalesce(sum(step.child_count), 0) AS total,
                      coalesce(sum(step.child_count - step.not_completed - step.deleted), 0)
                          AS completed,
                      coalesce(sum(step.unsuccessful + step.deleted), 0) AS failed
                 FROM jsonb_path_query(workflow.gather, '$.steps[*]') step_key CROSS JOIN LATERAL (
                      SELECT step.child_count,
                             (SELECT coalesce(sum(inbox.delta), 0) FROM awa.workflow_inbox inbox
                               WHERE inbox.workflow_id = step.workflow_id
                                 AND inbox.step_id = step.id) AS not_completed,
                             (SELECT count(*) FROM awa.finished_jobs child
                               WHERE child.parent_step = step.id AND child.state <> 'completed')
                                 AS unsuccessful,
                             (SELECT count(*) FROM awa.workflow_values stored
                               WHERE stored.step_id = step.id AND stored.error IS NOT NULL)
                                 AS deleted
                        FROM awa.workflow_steps step
                       WHERE step.workflow_id = workflow.job_id AND step.key = step_key #>> '{}'
                      OFFSET 0) step) children
    ), reports AS MATERIALIZED (
        SELECT counts.job_id, jsonb_build_object(
                   'percent', trunc(100 * (counts.completed + counts.failed) / counts.total, 2),
                   'message', format('%s of %s calls have ended', counts.completed + counts.failed,
                                     counts.total),
                   'total', counts.total, 'completed', counts.completed, 'failed', counts.failed)
                   AS progress
          FROM counts WHERE counts.total > 0
    )
    UPDATE awa.deferred_jobs workflow
       SET metadata = workflow.metadata || jsonb_build_object('_awa_progress', report.progress)
      FROM reports report
     WHERE workflow.job_id = report.job_id AND workflow.job_id = ANY (p_ids)
       AND workflow.metadata -> '_awa_progress' IS DISTINCT FROM report.progress;
END $$;
