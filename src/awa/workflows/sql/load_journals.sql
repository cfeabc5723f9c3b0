-- What a worker reads before it replays workflows. The branches of one UNION share the columns of
-- an entry, and fill those that they don't need with nulls.

-- Returns all that the replays of these workflows need, from one snapshot. `type` is the type of an
-- entry, or one of these:
--   open       step `id` has children that haven't ended
--   stopping   step `id` was given up, and its children can still have an effect; with the id 0,
--              an earlier attempt of the workflow can
--   result     child `number` of step `id` has returned `value`
--   failure    child `number` of step `id` has failed; `value` has its state and error
--   pending    signal `id`, named `key`, was sent at `time_s` and hasn't been received; `compensates`
--              says whether it was skipped
--   too_large  the results of children have `number` bytes, and are left out
--   rename     for all workflows: the path `key` of the kind `function` was renamed to `value`
-- For an entry, `number` is its digest and `time_s` its wake_at.
-- index: the primary keys of workflow_values and workflow_signals; the indexes of awa.can_continue
-- bound: the entries and signals of each workflow, and p_max_bytes of results
-- params: the workflows, the limit of each, the time (null: now), the most renames to add
CREATE OR REPLACE FUNCTION awa.journal_rows(p_ids bigint[], p_max_bytes bigint[],
                                            p_now timestamptz DEFAULT NULL,
                                            p_max_renames int DEFAULT 0)
RETURNS TABLE (workflow_id bigint, type text, id bigint, key text, number bigint, time_s float8,
               value text, child_count int, children text, function text, classes text,
               compensates boolean, notes text)
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
#variable_conflict use_column
DECLARE
    now_ constant timestamptz := coalesce(p_now, clock_timestamp());
BEGIN
    RETURN QUERY
    SELECT workflow.id, journal.*
      FROM (SELECT given.id, given.max_bytes,
                   (SELECT sum(stored.bytes) FROM awa.workflow_values stored
                     WHERE stored.workflow_id = given.id) AS bytes
              FROM unnest(p_ids, p_max_bytes) given(id, max_bytes) OFFSET 0) workflow
     CROSS JOIN LATERAL (
        SELECT step.type, step.id, step.key COLLATE "default", step.digest,
               date_part('epoch', step.wake_at),
               CASE WHEN step.type = 'signal'
                    THEN (SELECT signal.payload FROM awa.workflow_signals signal
                           WHERE signal.workflow_id = workflow.id AND signal.id = step.signal_id)
                    ELSE step.value END::text,
               step.child_count, step.children::text, step.function, step.classes, step.compensates,
               step.notes
          FROM awa.workflow_steps step WHERE step.workflow_id = workflow.id
        UNION ALL
        SELECT CASE WHEN stored.error IS NULL THEN 'result' ELSE 'failure' END, stored.step_id,
               NULL, stored.job_id, NULL, coalesce(stored.value::text, stored.error::text), NULL,
               NULL, NULL, stored.classes, NULL, stored.notes
          FROM awa.workflow_values stored
         WHERE stored.workflow_id = workflow.id AND workflow.bytes <= workflow.max_bytes
        UNION ALL
        SELECT 'too_large', NULL, NULL, workflow.bytes, NULL, NULL, NULL, NULL, NULL, NULL, NULL,
               NULL
         WHERE workflow.bytes > workflow.max_bytes
        UNION ALL
        -- A step shows its failures only when all its children have ended. Until then, the left
        -- join finds nothing, which gives one row `open`.
        SELECT CASE WHEN failure.job_id IS NULL THEN 'open' ELSE 'failure' END, unfinished.step_id,
               NULL, failure.job_id,
               NULL, jsonb_build_object('state', failure.state, 'kind', failure.error ->> 'kind',
                                        'error', left(failure.error ->> 'error', 1000))::text, NULL,
               NULL, NULL, NULL, NULL, NULL
          FROM (SELECT inbox.step_id, sum(inbox.delta) AS not_completed
                  FROM awa.workflow_inbox inbox
                 WHERE inbox.workflow_id = workflow.id GROUP BY inbox.step_id
                HAVING sum(inbox.delta) > 0) unfinished
          LEFT JOIN LATERAL (
               SELECT failure.* FROM awa.failed_children(unfinished.step_id, now_) failure
                WHERE unfinished.not_completed <= (
                          SELECT count(*) FROM awa.failed_children(unfinished.step_id, now_))
               OFFSET 0) failure ON true
        UNION ALL
        SELECT 'stopping', chore.step_id, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL
          FROM awa.workflow_chores chore
         WHERE chore.workflow_id = workflow.id AND chore.action IN ('abandon', 'outlast')
        UNION ALL
        SELECT 'pending', signal.id, signal.name, NULL, date_part('epoch', signal.sent_at),
               signal.payload::text, NULL, NULL, NULL, signal.classes, signal.was_skipped, NULL
          FROM awa.kept_signals(workflow.id) signal) journal
    UNION ALL
    (SELECT NULL, 'rename', NULL, renamed.path, NULL, date_part('epoch', renamed.renamed_at),
            renamed.new_name, NULL, NULL, renamed.kind, NULL, NULL, NULL
       FROM awa.task_renames renamed ORDER BY renamed.renamed_at DESC LIMIT p_max_renames);
END $$;
