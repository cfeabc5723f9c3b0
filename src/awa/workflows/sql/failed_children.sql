-- Returns for how many seconds a child that an operation has cancelled counts as waiting.
CREATE OR REPLACE FUNCTION awa.workflow_undo_s() RETURNS float8
LANGUAGE sql STABLE
    RETURN coalesce((SELECT s.undo_s FROM awa.workflow_settings s WHERE s.only_row), 600);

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
    SELECT f.job_id, f.state, f.errors -> -1 FROM awa.finished_jobs f
     WHERE f.parent_step = p_step AND f.state <> 'completed'
       -- Part of a condition on f, so that it is evaluated at the first failure, and only then.
       AND CASE WHEN EXISTS (
                    SELECT FROM awa.workflow_chores c
                     WHERE c.workflow_id = (SELECT s.workflow_id FROM awa.workflow_steps s
                                             WHERE s.id = p_step)
                       AND c.step_id = p_step AND c.action IN ('restore', 'retry', 'await'))
                THEN false
                WHEN EXISTS (SELECT FROM awa.workflow_chores c
                              WHERE c.workflow_id = f.job_id AND c.action IN ('abandon', 'outlast')
                             OFFSET 0)
                THEN false
                WHEN f.state = 'failed' THEN true
                ELSE NOT EXISTS (
                    SELECT FROM awa.cancelled_children k
                     WHERE k.workflow_id = (SELECT s.workflow_id FROM awa.workflow_steps s
                                             WHERE s.id = p_step)
                       AND k.job_id = f.job_id AND k.finalized_at = f.finalized_at
                       AND k.before IS NULL
                       AND k.cancelled_at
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
    SELECT s.workflow_id, s.id, s.children
      FROM (SELECT i.step_id FROM awa.workflow_inbox i WHERE i.workflow_id = ANY (p_workflows)
             GROUP BY i.step_id HAVING sum(i.delta) > 0) k
     CROSS JOIN LATERAL (SELECT x.workflow_id, x.id, x.key, x.children FROM awa.workflow_steps x
                          WHERE x.id = k.step_id OFFSET 0) s
     WHERE NOT EXISTS (SELECT FROM awa.workflow_steps h
                        WHERE h.workflow_id = s.workflow_id AND h.key = s.key || '!' OFFSET 0);
END;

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
    SELECT s.workflow_id, s.id, s.key, s.value FROM awa.workflow_steps s
     WHERE s.workflow_id = ANY (p_workflows) AND s.type = 'step' AND s.function = 'awa.on_cancel'
       AND NOT EXISTS (SELECT FROM awa.workflow_steps h
                        WHERE h.workflow_id = s.workflow_id AND h.key = s.key || '!' OFFSET 0);
END;

-- Asks the leader to cancel the children of these jobs, and to enqueue their awa.on_cancel jobs.
-- index: the indexes of awa.with_journal, awa.open_steps and awa.cancel_jobs_of
CREATE OR REPLACE FUNCTION awa.abandon_children(p_ids bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
DECLARE
    workflows constant bigint[] := awa.with_journal(p_ids);
BEGIN
    IF workflows = '{}' THEN RETURN; END IF;
    INSERT INTO awa.workflow_chores (workflow_id, step_id, action, children, is_undoable)
    SELECT s.workflow_id, s.step_id, 'cancel', s.children, awa.is_undoable()
      FROM awa.open_steps(workflows) s;
    INSERT INTO awa.workflow_chores (workflow_id, action, is_undoable)
    SELECT DISTINCT j.workflow_id, 'compensate', awa.is_undoable()
      FROM awa.cancel_jobs_of(workflows) j;
END $$;

-- Workers, operators, rules, callbacks and the leader all end jobs. One trigger covers them. The
-- setting awa.in_bulk is on while an operation or a rule changes jobs.
CREATE OR REPLACE FUNCTION awa.report_failed_children() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    summary record;
BEGIN
    SELECT bool_or(e.parent_step IS NOT NULL) AS has_children,
           array_agg(e.job_id) FILTER (WHERE e.state = 'cancelled') AS cancelled,
           array_agg(e.job_id) FILTER (WHERE k.runs_on) AS stopped,
           array_agg(e.errors -> -1) FILTER (WHERE k.runs_on) AS errors
      INTO summary FROM ended e CROSS JOIN LATERAL (
           -- An undo brings back an older end.
           SELECT e.state <> 'completed' AND e.finalized_at >= now()
                  AND (e.parent_step IS NOT NULL OR e.metadata ? '_awa_workflow')
                  AND e.errors -> -1 ? 'runtime_id'
                  AND e.errors -> -1 ->> 'kind' IN ('Cancelled', 'DeadlineExceeded')) k(runs_on);
    IF summary.stopped IS NOT NULL THEN
        PERFORM awa.outlast_handlers(summary.stopped, summary.errors);
    END IF;
    IF summary.has_children THEN
        INSERT INTO awa.workflow_inbox (workflow_id, step_id)
        SELECT s.workflow_id, k.parent_step
          FROM (SELECT DISTINCT e.parent_step FROM ended e WHERE e.state <> 'completed') k
         CROSS JOIN LATERAL (SELECT x.workflow_id FROM awa.workflow_steps x
                              WHERE x.id = k.parent_step OFFSET 0) s;
    END IF;
    IF summary.cancelled IS NULL THEN RETURN NULL; END IF;
    IF summary.has_children AND current_setting('awa.in_bulk', true) = 'on' THEN
        WITH noted AS (
            INSERT INTO awa.cancelled_children AS c (workflow_id, job_id, finalized_at)
            SELECT s.workflow_id, e.job_id, e.finalized_at
              FROM ended e CROSS JOIN LATERAL (SELECT x.workflow_id FROM awa.workflow_steps x
                                                WHERE x.id = e.parent_step OFFSET 0) s
             WHERE e.state = 'cancelled'
            ON CONFLICT (workflow_id, job_id) DO UPDATE
               SET finalized_at = excluded.finalized_at, cancelled_at = excluded.cancelled_at,
                   before = CASE WHEN c.finalized_at = excluded.finalized_at THEN c.before END
            RETURNING c.workflow_id, c.cancelled_at
        )
        INSERT INTO awa.workflow_chores (workflow_id, action, added_at)
        SELECT n.workflow_id, 'wake', max(n.cancelled_at) FROM noted n GROUP BY n.workflow_id;
    END IF;
    PERFORM awa.abandon_children(summary.cancelled);
    RETURN NULL;
END $$;

CREATE OR REPLACE TRIGGER report_failed_children AFTER INSERT ON awa.finished_jobs
    REFERENCING NEW TABLE AS ended FOR EACH STATEMENT EXECUTE FUNCTION awa.report_failed_children();
