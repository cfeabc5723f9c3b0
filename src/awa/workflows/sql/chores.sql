-- How the leader passes a change of a workflow on to its children. There can be a million of them,
-- so the change itself only adds rows to awa.workflow_chores. Their actions are:
--
--   cancel      cancel the children of a cancelled workflow
--   restore     bring these children back after an undo
--   retry       run the failed and cancelled children of a retried workflow again
--   abandon     cancel the children that have lost an `awa.first`
--   await       keep a step open until its retried descendants have ended
--   wake        check a workflow when the time to undo a child's cancellation has passed
--   compensate  enqueue the jobs of awa.on_cancel (on_cancel.sql)
--   outlast     wait until a handler has stopped (outlast_handlers.sql)
--   release     free an ended workflow's key when its children have stopped (the same file)
--   regain      start children when the workflows above them have their keys (regain_keys.sql)
--   delete      delete a journal (delete_journals.sql)
--
-- The first five go through their `children` in passes. `after` is the last id that the current
-- pass has examined, and the chore ends when no child is left.

-- Processes a batch of due chores, which are the leader's pending tasks for workflows. Returns how
-- many chores and children it has processed. It never waits for a lock.
-- moves: the moves of awa.cancel_children and awa.revive_children
-- index: both of workflow_chores
-- bound: p_limit chores, p_limit children, and the bound of awa.delete_journals
-- params: limit; the leader's AWA_WORKFLOW_UNDO_MINUTES in seconds; the time (null: now)
CREATE OR REPLACE FUNCTION awa.do_workflow_chores(p_limit int, p_undo_s float8, p_now timestamptz)
RETURNS int
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
    now_ constant timestamptz := greatest(p_now, clock_timestamp());
    undo constant interval := make_interval(secs => p_undo_s);
    due record;
    done int := 0;
BEGIN
    PERFORM awa.require_read_committed();
    -- Store a changed setting for other sessions, and recheck the chores that wait for it.
    IF p_undo_s <> awa.workflow_undo_s() THEN
        INSERT INTO awa.workflow_settings (undo_s) VALUES (p_undo_s)
        ON CONFLICT (only_row) DO UPDATE SET undo_s = excluded.undo_s;
        UPDATE awa.workflow_chores chore SET due_at = chore.added_at
         WHERE chore.action IN ('wake', 'compensate');
    END IF;
    SELECT array_agg(locked.id) FILTER (WHERE locked.action = 'wake') AS wake,
           array_agg(locked.id) FILTER (WHERE locked.action = 'delete') AS deletions,
           array_agg(locked.id) FILTER (WHERE locked.action = 'compensate' AND NOT locked.waits)
               AS compensations,
           array_agg(locked.id) FILTER (WHERE locked.action = 'compensate' AND locked.waits)
               AS undoable,
           array_agg(locked.id) FILTER (WHERE locked.action = 'outlast') AS outlasting,
           array_agg(locked.id) FILTER (WHERE locked.action = 'release') AS releases,
           array_agg(locked.id) FILTER (WHERE locked.action = 'regain') AS regaining,
           array_agg(locked.id) FILTER (
               WHERE locked.action IN ('cancel', 'restore', 'retry', 'abandon', 'await'))
               AS others INTO due
      FROM (SELECT chore.id, chore.action,
                   chore.is_undoable AND chore.added_at + undo > now_ AS waits
              FROM awa.workflow_chores chore WHERE chore.due_at <= now_
             ORDER BY chore.due_at LIMIT p_limit FOR UPDATE SKIP LOCKED) locked;
    IF due.wake IS NOT NULL THEN
        WITH expired AS (
            DELETE FROM awa.workflow_chores chore WHERE chore.id = ANY (due.wake)
               AND chore.added_at + undo <= now_ RETURNING chore.workflow_id
        )
        INSERT INTO awa.workflow_inbox (workflow_id)
        SELECT DISTINCT expired.workflow_id FROM expired;
        UPDATE awa.workflow_chores chore SET due_at = chore.added_at + undo
         WHERE chore.id = ANY (due.wake);
        done := cardinality(due.wake);
    END IF;
    IF due.outlasting IS NOT NULL THEN
        PERFORM awa.expire_handler_waits(due.outlasting, now_);
    END IF;
    IF due.others IS NOT NULL THEN done := done + awa.do_child_chores(due.others, p_limit); END IF;
    IF due.releases IS NOT NULL THEN
        PERFORM awa.release_after_children(awa.postpone_blocked_compensations(due.releases));
    END IF;
    IF due.regaining IS NOT NULL THEN done := done + awa.check_regained_keys(due.regaining); END IF;
    IF due.undoable IS NOT NULL THEN
        UPDATE awa.workflow_chores chore SET due_at = chore.added_at + undo
         WHERE chore.id = ANY (due.undoable);
    END IF;
    IF due.compensations IS NOT NULL THEN
        done := done + awa.compensate_workflows(
            awa.postpone_blocked_compensations(due.compensations));
    END IF;
    IF due.deletions IS NOT NULL THEN
        done := done + awa.finish_deletions(due.deletions, p_limit);
    END IF;
    RETURN done;
END $$;

-- Cancels, restores, retries or awaits the next children of these locked chores. Returns how many
-- children it has dealt with.
-- index: the primary keys of workflow_chores and deferred_jobs; the indexes of awa.lane_states_of
-- bound: p_limit children
-- Children that are running or locked stay in their chore for another pass, after a wait.
CREATE OR REPLACE FUNCTION awa.do_child_chores(p_chores bigint[], p_limit int) RETURNS int
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    chunk record;
    to_cancel bigint[];
    to_revive bigint[];
    to_await bigint[];
    to_abandon bigint[];
BEGIN
    SELECT array_agg(child.id) AS chores, array_agg(child.job_id) AS jobs,
           array_agg(child.action) AS actions,
           array_agg(child.workflow_id) FILTER (WHERE child.action = 'cancel') AS workflows,
           array_agg(child.job_id) FILTER (WHERE child.action = 'cancel') AS cancelled,
           bool_or(child.is_undoable) AS is_undoable,
           array_agg(child.job_id) FILTER (WHERE child.action = 'abandon') AS abandoned,
           array_agg(child.id) FILTER (WHERE child.action IN ('restore', 'retry')) AS revivals,
           array_agg(child.job_id) FILTER (WHERE child.action IN ('restore', 'retry')) AS revived,
           array_agg(child.job_id) FILTER (WHERE child.action = 'await') AS awaited INTO chunk
      FROM (SELECT chore.id, chore.workflow_id, chore.action, chore.is_undoable, remaining.job_id
              FROM unnest(p_chores) given(id)
             CROSS JOIN LATERAL (
                   SELECT chore.* FROM awa.workflow_chores chore
                    WHERE chore.id = given.id OFFSET 0) chore
             CROSS JOIN LATERAL (
                   SELECT generate_series(lower(id_range), upper(id_range) - 1) AS job_id
                     FROM unnest(chore.children - int8multirange(int8range(0, chore.after + 1)))
                              id_range) remaining
             LIMIT p_limit) child;
    IF chunk.abandoned IS NOT NULL THEN
        to_abandon := awa.cancel_losing_children(chunk.abandoned);
    END IF;
    IF chunk.cancelled IS NOT NULL THEN
        -- Child workflows delay their compensation for as long as an undo can restore them.
        PERFORM set_config('awa.follows_bulk', CASE WHEN chunk.is_undoable THEN 'on' END, true);
        to_cancel := awa.cancel_children(chunk.workflows, chunk.cancelled);
        PERFORM set_config('awa.follows_bulk', '', true);
    END IF;
    IF chunk.revived IS NOT NULL THEN
        to_revive := awa.revive_children(chunk.revivals, chunk.revived);
    END IF;
    IF chunk.awaited IS NOT NULL THEN
        to_await := ARRAY(SELECT deferred.job_id FROM awa.deferred_jobs deferred
                           WHERE deferred.job_id = ANY (chunk.awaited)
                          UNION ALL
                          SELECT in_lane.job_id FROM awa.lane_states_of(chunk.awaited) in_lane
                           WHERE in_lane.state IN ('available', 'running'));
    END IF;
    RETURN awa.advance_chores(chunk.chores, chunk.jobs, ARRAY(
        SELECT CASE child.action WHEN 'cancel' THEN child.job_id IN (SELECT unnest(to_cancel))
                                 WHEN 'await' THEN child.job_id IN (SELECT unnest(to_await))
                                 WHEN 'abandon' THEN child.job_id IN (SELECT unnest(to_abandon))
                                 ELSE child.job_id IN (SELECT unnest(to_revive)) END
          FROM unnest(chunk.jobs, chunk.actions) child(job_id, action)));
END $$;

-- Removes examined children from their chores, and ends the empty chores. Returns how many children
-- it has removed.
-- index: the primary keys of workflow_chores, finished_jobs and workflow_steps
-- params: arrays of equal length: chore, child, whether the child stays for another pass
CREATE OR REPLACE FUNCTION awa.advance_chores(p_chores bigint[], p_ids bigint[], p_stays boolean[])
RETURNS int
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    done int;
BEGIN
    WITH parts AS MATERIALIZED (
        SELECT child.id, max(child.job_id) AS last, count(*) FILTER (WHERE NOT child.stays) AS jobs,
               coalesce(range_agg(int8range(child.job_id, child.job_id + 1))
                            FILTER (WHERE NOT child.stays),
                        '{}') AS dealt_with
          FROM unnest(p_chores, p_ids, p_stays) child(id, job_id, stays)
         GROUP BY child.id
    ), rest AS MATERIALIZED (
        SELECT parts.id, parts.last, chore.children - parts.dealt_with AS children,
               parts.last + 1 = upper(chore.children) AS ends_pass
          FROM parts CROSS JOIN LATERAL (SELECT chore.children FROM awa.workflow_chores chore
                                          WHERE chore.id = parts.id OFFSET 0) chore
    ), continued AS (
        UPDATE awa.workflow_chores chore
           SET children = rest.children, after = CASE WHEN rest.ends_pass THEN 0 ELSE rest.last END,
               -- The pause between two passes grows with the age of the chore.
               due_at = clock_timestamp() + CASE WHEN NOT rest.ends_pass THEN '0 s'
                   ELSE least(interval '0.1 s' + (now() - chore.added_at) / 10, '2 s') END
          FROM rest WHERE chore.id = rest.id AND NOT isempty(rest.children)
    ), ended AS (
        DELETE FROM awa.workflow_chores chore
         WHERE chore.id = ANY (ARRAY(SELECT rest.id FROM rest WHERE isempty(rest.children)))
        RETURNING chore.workflow_id, chore.action
    ), woken AS (  -- the failures that remain count from now on, and windows fill again
        INSERT INTO awa.workflow_inbox (workflow_id)
        SELECT ended.workflow_id FROM ended
        UNION
        SELECT step.workflow_id FROM ended
         CROSS JOIN LATERAL (SELECT finished.parent_step FROM awa.finished_jobs finished
                              WHERE finished.job_id = ended.workflow_id OFFSET 0) finished
         CROSS JOIN LATERAL (SELECT step.workflow_id FROM awa.workflow_steps step
                              WHERE step.id = finished.parent_step OFFSET 0) step
         WHERE ended.action = 'abandon'
    )
    SELECT coalesce(sum(parts.jobs), 0) INTO done FROM parts;
    RETURN done;
END $$;

-- Cancels the waiting children of workflows that are cancelled or gone. Returns the children to
-- examine again: a running one may snooze or fail, and so begin to wait.
-- moves: available | scheduled | retryable | waiting_external -> cancelled
-- index: finished_jobs primary key; the indexes of awa.lock_waiting_set and awa.cancel_many
-- bound: the given rows
-- params: arrays of equal length: workflow, child
-- The lock on a workflow delays its undo, which has to see the children that are cancelled here.
CREATE OR REPLACE FUNCTION awa.cancel_children(p_workflows bigint[], p_ids bigint[])
RETURNS bigint[]
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    ended bigint[];
    busy bigint[];
    later bigint[];
    locked record;
    changed record;
BEGIN
    ended := ARRAY(SELECT finished.job_id FROM awa.finished_jobs finished
                    WHERE finished.job_id = ANY (p_workflows)
                      AND nullif(finished.state, 'cancelled') IS NULL
                      FOR KEY SHARE SKIP LOCKED);
    PERFORM awa.pause_point('cascade.after_workflows');
    -- Reading again without a lock finds the workflows that were skipped.
    busy := ARRAY(SELECT finished.job_id FROM awa.finished_jobs finished
                   WHERE finished.job_id = ANY (p_workflows)
                     AND nullif(finished.state, 'cancelled') IS NULL
                  EXCEPT SELECT unnest(ended));
    ended := ended || awa.gone_jobs(ARRAY(SELECT unnest(p_workflows) EXCEPT SELECT unnest(ended)));
    -- An operation that has listed a child cancels it itself, so that its totals are as previewed.
    later := awa.pending_in_operations(p_ids, '{cancel}') || ARRAY(
        SELECT given.id FROM unnest(p_workflows, p_ids) given(workflow_id, id)
         WHERE (given.workflow_id IN (SELECT unnest(busy))) IS TRUE);
    SELECT * INTO locked FROM awa.lock_waiting_set(ARRAY(
        SELECT given.id FROM unnest(p_workflows, p_ids) given(workflow_id, id)
         WHERE (given.workflow_id IN (SELECT unnest(ended))) IS TRUE
        EXCEPT SELECT unnest(later)));
    IF cardinality(locked.ids) > 0 THEN
        SELECT array_agg(change.job_id) AS ids, array_agg(change.before) AS befores INTO changed
          FROM awa.cancel_many(locked.ids, locked.lanes, locked.seqs, locked.slots,
                               'its workflow was cancelled') change;
        INSERT INTO awa.cancelled_children (workflow_id, job_id, finalized_at, before)
        SELECT step.workflow_id, given.id, finished.finalized_at, given.before
          FROM unnest(changed.ids, changed.befores) given(id, before)
         CROSS JOIN LATERAL (
               SELECT finished.finalized_at, finished.parent_step FROM awa.finished_jobs finished
                WHERE finished.job_id = given.id OFFSET 0) finished
         CROSS JOIN LATERAL (SELECT step.workflow_id FROM awa.workflow_steps step
                              WHERE step.id = finished.parent_step OFFSET 0) step
        ON CONFLICT (workflow_id, job_id) DO UPDATE
           SET finalized_at = excluded.finalized_at, before = excluded.before;
    END IF;
    PERFORM awa.ask_to_stop(ARRAY(
        SELECT running.lane_seq FROM awa.running_attempts(locked.rest) running));
    RETURN later || ARRAY(SELECT missed.job_id FROM awa.explain_not_waiting(locked.rest) missed
                           WHERE missed.reason IN ('claimed', 'locked'));
END $$;

-- Cancels the children whose attempts have just ended without a final outcome, if a chore is
-- waiting to cancel them. Returns their ids.
-- moves: available | scheduled | retryable | waiting_external -> cancelled
-- index: workflow_chores (workflow_id, step_id); the primary keys of workflow_steps, last_attempts,
--        callbacks and finished_jobs; the indexes of awa.cancel_children
-- bound: the given rows
-- No other transaction sees them wait. A worker would start them before the chore's next pass.
CREATE OR REPLACE FUNCTION awa.cancel_returning_children(p_ended awa.ended_attempt[])
RETURNS bigint[]
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    unwanted record;
    ids bigint[] := '{}';
BEGIN
    FOR unwanted IN
        SELECT chore.action, chore.is_undoable, array_agg(chore.workflow_id) AS workflows,
               array_agg(child.job_id) AS ids
          FROM unnest(p_ended) child CROSS JOIN LATERAL (
               SELECT chore.workflow_id, chore.action, chore.is_undoable
                 FROM awa.workflow_chores chore
                WHERE chore.workflow_id = (SELECT step.workflow_id FROM awa.workflow_steps step
                                            WHERE step.id = child.parent_step)
                  AND chore.action IN ('cancel', 'abandon') AND chore.children @> child.job_id
                OFFSET 0) chore
         WHERE child.outcome IN ('retried', 'snoozed', 'returned', 'waiting')
           -- awa.finish is about to end these itself.
           AND NOT EXISTS (SELECT FROM awa.last_attempts last
                            WHERE last.lane_seq = child.lane_seq OFFSET 0)
           AND NOT EXISTS (SELECT FROM awa.callbacks callback
                            WHERE callback.callback_id = child.callback_id
                              AND callback.resolution IN ('complete', 'fail') OFFSET 0)
         GROUP BY 1, 2 ORDER BY 1, 2
    LOOP
        IF unwanted.action = 'abandon' THEN
            PERFORM awa.cancel_losing_children(unwanted.ids);
        ELSE
            PERFORM set_config('awa.follows_bulk', CASE WHEN unwanted.is_undoable THEN 'on' END,
                               true);
            PERFORM awa.cancel_children(unwanted.workflows, unwanted.ids);
            PERFORM set_config('awa.follows_bulk', '', true);
        END IF;
        ids := ids || ARRAY(SELECT finished.job_id FROM awa.finished_jobs finished
                             WHERE finished.job_id = ANY (unwanted.ids));
    END LOOP;
    RETURN ids;
END $$;

-- Passes pending cancellations on to the descendants of workflows, for a worker that is about to
-- claim its first jobs. After a deploy, that can be before any leader has done so.
-- moves: the moves of awa.cancel_children
-- index: workflow_chores (due_at); the indexes of awa.do_child_chores
-- bound: p_limit chores and children in each of p_max_passes passes, which each go one level down
CREATE OR REPLACE FUNCTION awa.cancel_unwanted_children(p_limit int, p_max_passes int) RETURNS void
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
    -- No pause between two passes of a chore is longer.
    latest constant timestamptz := clock_timestamp() + interval '1 minute';
    chores bigint[];
BEGIN
    PERFORM awa.require_read_committed();
    FOR pass IN 1 .. p_max_passes LOOP
        chores := ARRAY(SELECT chore.id FROM awa.workflow_chores chore
                         WHERE chore.due_at <= latest AND chore.action IN ('cancel', 'abandon')
                         LIMIT p_limit FOR UPDATE SKIP LOCKED);
        EXIT WHEN chores = '{}' OR awa.do_child_chores(chores, p_limit) = 0;
    END LOOP;
END $$;

-- Restores the children that were cancelled with their workflow. For a retry, the other failed and
-- cancelled children run again, except dead letters. Returns the children to examine again.
-- moves: failed | cancelled -> available | scheduled | retryable | waiting_external
-- index: primary keys; the indexes of awa.pending_in_operations and awa.restore_jobs
-- bound: the given rows
-- params: arrays of equal length: chore, child
-- A child that an operation has selected is left to that operation, and counts as waiting
-- meanwhile.
CREATE OR REPLACE FUNCTION awa.revive_children(p_chores bigint[], p_ids bigint[]) RETURNS bigint[]
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    ended bigint[] := ARRAY(
        SELECT finished.job_id FROM awa.finished_jobs finished
         WHERE finished.job_id = ANY (p_ids) AND nullif(finished.state, 'completed') > '');
    locked bigint[];
    chosen record;
BEGIN
    locked := ARRAY(SELECT finished.job_id FROM awa.finished_jobs finished
                     WHERE finished.job_id = ANY (ARRAY(
                           SELECT unnest(ended) EXCEPT
                           SELECT unnest(awa.pending_in_operations(ended, NULL))))
                     ORDER BY finished.job_id FOR UPDATE SKIP LOCKED);
    -- If a child has both chores, the descending order lets `retry` win over `restore`.
    SELECT array_agg(revival.id) AS ids, array_agg(revival.changes) AS changes,
           array_agg(revival.retried) AS retried, array_agg(revival.run_at) AS children_at
      INTO chosen
      FROM (SELECT DISTINCT ON (child.id) child.id, request.run_at,
                   CASE WHEN request.action = 'retry' THEN request.workflow_id END AS retried,
                   -- Keeping the error makes a child that is a workflow retry its own children.
                   CASE WHEN request.action = 'restore' THEN cancelled.before
                        -- A retry that is spread over a period starts them with their workflow.
                        WHEN request.run_at > greatest(clock_timestamp(),
                                                       (cancelled.before ->> 'run_at')::timestamptz)
                             AND cancelled.before ->> 'callback_id' IS NULL
                        THEN jsonb_build_object('state', 'scheduled', 'run_at', request.run_at)
                        ELSE coalesce(cancelled.before - 'error', jsonb_build_object(
                                 'state', 'available', 'run_at', clock_timestamp())) END AS changes
              FROM unnest(p_chores, p_ids) child(chore, id)
             CROSS JOIN LATERAL (
                   SELECT request.workflow_id, request.action, request.added_at, request.run_at
                     FROM awa.workflow_chores request
                    WHERE request.id = child.chore OFFSET 0) request
             CROSS JOIN LATERAL (
                   SELECT finished.finalized_at FROM awa.finished_jobs finished
                    WHERE finished.job_id = child.id AND finished.state <> 'completed'
                   OFFSET 0) finished
              LEFT JOIN LATERAL (
                   SELECT cancelled.before FROM awa.cancelled_children cancelled
                    WHERE cancelled.workflow_id = request.workflow_id
                      AND cancelled.job_id = child.id
                      -- Otherwise, the record is from an earlier cancellation.
                      AND cancelled.finalized_at = finished.finalized_at
                      AND NOT EXISTS (SELECT FROM awa.repeated_cancellations() again
                                       WHERE again.job_id = child.id
                                         AND again.at > finished.finalized_at)
                      -- It can only wait for a callback that is open, or has a response for it.
                      AND (cancelled.before ->> 'callback_id' IS NULL OR EXISTS (
                           SELECT FROM awa.callbacks callback
                            WHERE callback.applied_at IS NULL
                              AND callback.resolution IS DISTINCT FROM 'abandoned'
                              AND callback.callback_id
                                      = (cancelled.before ->> 'callback_id')::uuid))
                   OFFSET 0) cancelled ON true
             WHERE (child.id IN (SELECT unnest(locked))) IS TRUE
               AND (cancelled.before IS NOT NULL
                    OR request.action = 'retry' AND finished.finalized_at <= request.added_at
                       AND NOT EXISTS (SELECT FROM awa.dlq_entries dead_letter
                                        WHERE dead_letter.job_id = child.id OFFSET 0))
             ORDER BY child.id, request.action DESC) revival;
    ended := ARRAY(SELECT unnest(ended) EXCEPT SELECT unnest(locked));
    IF chosen.ids IS NULL THEN RETURN ended; END IF;
    RETURN ended || awa.restore_children(chosen.ids, chosen.changes, chosen.children_at,
                                         chosen.retried);
END $$;

-- Restores locked children, and records retried children so that the retry can be undone. Returns
-- the children that another transaction has blocked.
-- index: the indexes of awa.restore_jobs
-- params: arrays of equal length: child, its changes, the time of its own children, and its
--         workflow if that was retried
CREATE OR REPLACE FUNCTION awa.restore_children(
    p_ids bigint[], p_changes jsonb[], p_run_ats timestamptz[], p_retried bigint[]) RETURNS bigint[]
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    busy bigint[];
BEGIN
    WITH changed AS MATERIALIZED (
        SELECT change.* FROM awa.restore_jobs(p_ids, NULL, NULL, NULL, p_changes, p_run_ats) change
    ), noted AS (
        INSERT INTO awa.revived_children AS revival (workflow_id, job_id, attempt, before)
        SELECT given.workflow_id, changed.job_id, changed.attempt, changed.before
          FROM changed FULL JOIN unnest(p_ids, p_retried) given(id, workflow_id)
            ON given.id = changed.job_id
         WHERE (changed.outcome = 'moved' AND given.workflow_id IS NOT NULL) IS TRUE
        ON CONFLICT (workflow_id, job_id) DO UPDATE
           SET revived_at = excluded.revived_at, attempt = excluded.attempt,
               before = excluded.before
    )
    SELECT ARRAY(SELECT changed.job_id FROM changed WHERE changed.outcome = 'locked') INTO busy;
    RETURN busy;
END $$;

CREATE OR REPLACE TRIGGER wake_leader AFTER INSERT ON awa.workflow_chores
    FOR EACH ROW EXECUTE FUNCTION awa.wake_leader();
