-- When a child counts as failed, and what follows from a failure or a cancellation. Failures aren't
-- counted, but read from awa.finished_jobs, so a retry or an undo has no counter to repair.
--
-- An entry whose key is that of a step followed by `!` says that the step has been dealt with.

-- Returns for how many seconds a child that an operation has cancelled counts as waiting.
CREATE OR REPLACE FUNCTION awa.workflow_undo_s() RETURNS float8
LANGUAGE sql STABLE
    RETURN coalesce((SELECT settings.undo_s FROM awa.workflow_settings settings
                      WHERE settings.only_row), 600);

-- Returns the children of a step that count as failed, with their last error. A failed or cancelled
-- child still counts as waiting while:
--   - the leader is about to restore or retry it;
--   - a retried descendant hasn't ended;
--   - the losing children of its own `awa.first` are being stopped;
--   - its handler is still running;
--   - the time for an undo hasn't passed.
-- index: finished_jobs_failed_children; for each failure the primary keys of workflow_steps and
--        cancelled_children, and workflow_chores (workflow_id, step_id)
-- bound: the failed and cancelled children of the step
-- params: the step, the time
CREATE OR REPLACE FUNCTION awa.failed_children(p_step bigint, p_now timestamptz)
RETURNS TABLE (job_id bigint, state text, error jsonb)
LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT child.job_id, child.state, child.errors -> -1 FROM awa.finished_jobs child
     WHERE child.parent_step = p_step AND child.state <> 'completed'
       -- Part of a condition on the child, so that it is only evaluated at the first failure.
       AND CASE WHEN EXISTS (
                    SELECT FROM awa.workflow_chores chore
                     WHERE chore.workflow_id = (SELECT step.workflow_id FROM awa.workflow_steps step
                                                 WHERE step.id = p_step)
                       AND chore.step_id = p_step AND chore.action IN ('restore', 'retry', 'await'))
                THEN false
                WHEN EXISTS (SELECT FROM awa.workflow_chores chore
                              WHERE chore.workflow_id = child.job_id
                                AND chore.action IN ('abandon', 'outlast')
                             OFFSET 0)
                THEN false
                WHEN child.state = 'failed' THEN true
                ELSE NOT EXISTS (
                    SELECT FROM awa.cancelled_children cancelled
                     WHERE cancelled.workflow_id = (
                               SELECT step.workflow_id FROM awa.workflow_steps step
                                WHERE step.id = p_step)
                       AND cancelled.job_id = child.job_id
                       AND cancelled.finalized_at = child.finalized_at
                       AND cancelled.before IS NULL
                       AND cancelled.cancelled_at
                           > (SELECT p_now - make_interval(secs => awa.workflow_undo_s()))
                    OFFSET 0) END;
END;

-- Returns the steps of these workflows with children that haven't completed, unless the workflow
-- has handled their failure.
-- index: workflow_inbox (workflow_id, step_id); both of workflow_steps
-- bound: the inboxes of the workflows
CREATE OR REPLACE FUNCTION awa.open_steps(p_workflows bigint[])
RETURNS TABLE (workflow_id bigint, step_id bigint, children int8multirange)
LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT step.workflow_id, step.id, step.children
      FROM (SELECT inbox.step_id FROM awa.workflow_inbox inbox
             WHERE inbox.workflow_id = ANY (p_workflows)
             GROUP BY inbox.step_id HAVING sum(inbox.delta) > 0) unfinished
     CROSS JOIN LATERAL (SELECT step.workflow_id, step.id, step.key, step.children
                           FROM awa.workflow_steps step
                          WHERE step.id = unfinished.step_id OFFSET 0) step
     WHERE NOT EXISTS (SELECT FROM awa.workflow_steps handled
                        WHERE handled.workflow_id = step.workflow_id
                          AND handled.key = step.key || '!' OFFSET 0);
END;

-- Returns whether a workflow has children that haven't ended, or whose own work hasn't.
-- index: workflow_inbox (workflow_id, step_id); the indexes of awa.open_steps and
--        awa.failed_children
-- bound: the open steps of the workflow, and their failures
CREATE OR REPLACE FUNCTION awa.has_open_children(p_workflow bigint) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM awa.open_steps(ARRAY[p_workflow]) step
         WHERE (SELECT sum(inbox.delta) FROM awa.workflow_inbox inbox
                 WHERE inbox.workflow_id = p_workflow AND inbox.step_id = step.step_id)
               > (SELECT count(*) FROM awa.failed_children(step.step_id, 'infinity')));
END $$;

-- Returns whether this transaction cancels jobs on behalf of an operation or a rule.
CREATE OR REPLACE FUNCTION awa.is_undoable() RETURNS boolean
LANGUAGE sql STABLE
    RETURN 'on' IN (current_setting('awa.in_bulk', true),
                    current_setting('awa.follows_bulk', true)) IS TRUE;

-- Returns the entries of awa.on_cancel whose jobs are neither withdrawn nor enqueued.
-- index: workflow_steps (workflow_id, key)
-- bound: the entries of these workflows
CREATE OR REPLACE FUNCTION awa.cancel_jobs_of(p_workflows bigint[])
RETURNS TABLE (workflow_id bigint, id bigint, key text, value json)
LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT step.workflow_id, step.id, step.key, step.value FROM awa.workflow_steps step
     WHERE step.workflow_id = ANY (p_workflows) AND step.type = 'step'
       AND step.function = 'awa.on_cancel'
       AND NOT EXISTS (SELECT FROM awa.workflow_steps handled
                        WHERE handled.workflow_id = step.workflow_id
                          AND handled.key = step.key || '!' OFFSET 0);
END;

-- Asks the leader to cancel the children of these jobs, and to enqueue their awa.on_cancel jobs.
-- index: the indexes of awa.with_journal, awa.open_steps and awa.cancel_jobs_of
CREATE OR REPLACE FUNCTION awa.abandon_children(p_ids bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
    workflows constant bigint[] := awa.with_journal(p_ids);
BEGIN
    IF workflows = '{}' THEN RETURN; END IF;
    PERFORM awa.hasten_chores(workflows);
    INSERT INTO awa.workflow_inbox (workflow_id) SELECT unnest(workflows);  -- for their progress
    INSERT INTO awa.workflow_chores (workflow_id, step_id, action, children, is_undoable)
    SELECT step.workflow_id, step.step_id, 'cancel', step.children, awa.is_undoable()
      FROM awa.open_steps(workflows) step;
    INSERT INTO awa.workflow_chores (workflow_id, action, is_undoable)
    SELECT DISTINCT entry.workflow_id, 'compensate', awa.is_undoable()
      FROM awa.cancel_jobs_of(workflows) entry;
    PERFORM awa.outlast_children(workflows);
END $$;

-- Workers, operators, rules, callbacks and the leader all end jobs. One trigger covers them. The
-- setting awa.in_bulk is on while an operation or a rule changes jobs.
CREATE OR REPLACE FUNCTION awa.report_failed_children() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    summary record;
BEGIN
    SELECT bool_or(ended.parent_step IS NOT NULL) AS has_children,
           array_agg(ended.job_id) FILTER (WHERE ended.state = 'cancelled') AS cancelled,
           array_agg(ended.job_id) FILTER (WHERE handler.runs_on) AS stopped,
           array_agg(ended.errors -> -1) FILTER (WHERE handler.runs_on) AS errors
      INTO summary FROM ended CROSS JOIN LATERAL (
           -- An undo brings back an older end.
           SELECT ended.state <> 'completed' AND ended.finalized_at >= now()
                  AND (ended.parent_step IS NOT NULL OR ended.metadata ? '_awa_workflow')
                  AND ended.errors -> -1 ? 'runtime_id'
                  AND (ended.errors -> -1 ->> 'kind' IN ('Cancelled', 'DeadlineExceeded')
                       OR ended.errors -> -1 ? 'still_running'))
           handler(runs_on);
    IF summary.stopped IS NOT NULL THEN
        PERFORM awa.outlast_handlers(summary.stopped, summary.errors);
    END IF;
    IF summary.has_children THEN
        INSERT INTO awa.workflow_inbox (workflow_id, step_id)
        SELECT step.workflow_id, parents.parent_step
          FROM (SELECT DISTINCT ended.parent_step FROM ended
                 WHERE ended.state <> 'completed') parents
         CROSS JOIN LATERAL (SELECT step.workflow_id FROM awa.workflow_steps step
                              WHERE step.id = parents.parent_step OFFSET 0) step;
    END IF;
    IF summary.cancelled IS NULL THEN RETURN NULL; END IF;
    -- These cancellations can be undone. Check their workflows again when that time has passed.
    IF summary.has_children AND current_setting('awa.in_bulk', true) = 'on' THEN
        WITH noted AS (
            INSERT INTO awa.cancelled_children AS earlier (workflow_id, job_id, finalized_at)
            SELECT step.workflow_id, ended.job_id, ended.finalized_at
              FROM ended CROSS JOIN LATERAL (SELECT step.workflow_id FROM awa.workflow_steps step
                                              WHERE step.id = ended.parent_step OFFSET 0) step
             WHERE ended.state = 'cancelled'
            ON CONFLICT (workflow_id, job_id) DO UPDATE
               SET finalized_at = excluded.finalized_at, cancelled_at = excluded.cancelled_at,
                   before = CASE WHEN earlier.finalized_at = excluded.finalized_at
                                 THEN earlier.before END
            RETURNING earlier.workflow_id, earlier.cancelled_at
        )
        INSERT INTO awa.workflow_chores (workflow_id, action, added_at)
        SELECT noted.workflow_id, 'wake', max(noted.cancelled_at) FROM noted
         GROUP BY noted.workflow_id;
    END IF;
    PERFORM awa.abandon_children(summary.cancelled);
    RETURN NULL;
END $$;

CREATE OR REPLACE TRIGGER report_failed_children AFTER INSERT ON awa.finished_jobs
    REFERENCING NEW TABLE AS ended FOR EACH STATEMENT EXECUTE FUNCTION awa.report_failed_children();
