-- Processes a batch of due chores, which are the leader's pending tasks for workflows. Returns how
-- many chores and children it has processed. It never waits for a lock.
-- moves: the moves of awa.cancel_children and awa.revive_children
-- index: both of workflow_chores
-- bound: p_limit chores, p_limit children, and the bound of awa.delete_journals
-- params: limit; the leader's AWA_WORKFLOW_UNDO_MINUTES in seconds; the time (null: now)
CREATE OR REPLACE FUNCTION awa.do_workflow_chores(p_limit int, p_undo_s float8, p_now timestamptz)
RETURNS int
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off
SET jit = off AS $$
DECLARE
    now_ constant timestamptz := greatest(p_now, clock_timestamp());
    undo constant interval := make_interval(secs => p_undo_s);
    due record;
    done int := 0;
BEGIN
    PERFORM awa.require_read_committed();
    IF p_undo_s <> awa.workflow_undo_s() THEN
        INSERT INTO awa.workflow_settings (undo_s) VALUES (p_undo_s)
        ON CONFLICT (only_row) DO UPDATE SET undo_s = excluded.undo_s;
        UPDATE awa.workflow_chores c SET due_at = c.added_at
         WHERE c.action IN ('wake', 'compensate');
    END IF;
    SELECT array_agg(k.id) FILTER (WHERE k.action = 'wake') AS wake,
           array_agg(k.id) FILTER (WHERE k.action = 'delete') AS deletions,
           array_agg(k.id) FILTER (WHERE k.action = 'compensate' AND NOT k.waits) AS compensations,
           array_agg(k.id) FILTER (WHERE k.action = 'compensate' AND k.waits) AS undoable,
           array_agg(k.id) FILTER (WHERE k.action = 'outlast') AS outlasting,
           array_agg(k.id) FILTER (WHERE k.action NOT IN ('wake', 'delete', 'compensate', 'outlast'))
               AS others INTO due
      FROM (SELECT c.id, c.action, c.is_undoable AND c.added_at + undo > now_ AS waits
              FROM awa.workflow_chores c WHERE c.due_at <= now_
             ORDER BY c.due_at LIMIT p_limit FOR UPDATE SKIP LOCKED) k;
    IF due.wake IS NOT NULL THEN
        WITH expired AS (
            DELETE FROM awa.workflow_chores c WHERE c.id = ANY (due.wake)
               AND c.added_at + undo <= now_ RETURNING c.workflow_id
        )
        INSERT INTO awa.workflow_inbox (workflow_id) SELECT DISTINCT e.workflow_id FROM expired e;
        UPDATE awa.workflow_chores c SET due_at = c.added_at + undo WHERE c.id = ANY (due.wake);
        done := cardinality(due.wake);
    END IF;
    IF due.outlasting IS NOT NULL THEN
        PERFORM awa.expire_handler_waits(due.outlasting, now_);
    END IF;
    IF due.others IS NOT NULL THEN done := done + awa.do_child_chores(due.others, p_limit); END IF;
    IF due.undoable IS NOT NULL THEN
        UPDATE awa.workflow_chores c SET due_at = c.added_at + undo WHERE c.id = ANY (due.undoable);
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
    SELECT array_agg(k.id) AS chores, array_agg(k.job_id) AS jobs, array_agg(k.action) AS actions,
           array_agg(k.workflow_id) FILTER (WHERE k.action = 'cancel') AS workflows,
           array_agg(k.job_id) FILTER (WHERE k.action = 'cancel') AS cancelled,
           bool_or(k.is_undoable) AS is_undoable,
           array_agg(k.job_id) FILTER (WHERE k.action = 'abandon') AS abandoned,
           array_agg(k.id) FILTER (WHERE k.action IN ('restore', 'retry')) AS revivals,
           array_agg(k.job_id) FILTER (WHERE k.action IN ('restore', 'retry')) AS revived,
           array_agg(k.job_id) FILTER (WHERE k.action = 'await') AS awaited INTO chunk
      FROM (SELECT c.id, c.workflow_id, c.action, c.is_undoable, j.job_id
              FROM unnest(p_chores) u(id)
             CROSS JOIN LATERAL (SELECT x.* FROM awa.workflow_chores x WHERE x.id = u.id OFFSET 0) c
             CROSS JOIN LATERAL (
                   SELECT generate_series(lower(r), upper(r) - 1) AS job_id
                     FROM unnest(c.children - int8multirange(int8range(0, c.after + 1))) r) j
             LIMIT p_limit) k;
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
        to_await := ARRAY(SELECT d.job_id FROM awa.deferred_jobs d
                           WHERE d.job_id = ANY (chunk.awaited)
                          UNION ALL
                          SELECT s.job_id FROM awa.lane_states_of(chunk.awaited) s
                           WHERE s.state IN ('available', 'running'));
    END IF;
    RETURN awa.advance_chores(chunk.chores, chunk.jobs, ARRAY(
        SELECT CASE k.action WHEN 'cancel' THEN k.job_id IN (SELECT unnest(to_cancel))
                             WHEN 'await' THEN k.job_id IN (SELECT unnest(to_await))
                             WHEN 'abandon' THEN k.job_id IN (SELECT unnest(to_abandon))
                             ELSE k.job_id IN (SELECT unnest(to_revive)) END
          FROM unnest(chunk.jobs, chunk.actions) k(job_id, action)));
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
        SELECT u.id, max(u.job_id) AS last, count(*) FILTER (WHERE NOT u.stays) AS jobs,
               coalesce(range_agg(int8range(u.job_id, u.job_id + 1)) FILTER (WHERE NOT u.stays),
                        '{}') AS dealt_with
          FROM unnest(p_chores, p_ids, p_stays) u(id, job_id, stays)
         GROUP BY u.id
    ), rest AS MATERIALIZED (
        SELECT p.id, p.last, c.children - p.dealt_with AS children,
               p.last + 1 = upper(c.children) AS ends_pass
          FROM parts p CROSS JOIN LATERAL (SELECT x.children FROM awa.workflow_chores x
                                            WHERE x.id = p.id OFFSET 0) c
    ), continued AS (
        UPDATE awa.workflow_chores c
           SET children = r.children, after = CASE WHEN r.ends_pass THEN 0 ELSE r.last END,
               due_at = clock_timestamp() + CASE WHEN NOT r.ends_pass THEN '0 s'
                   ELSE least(interval '0.1 s' + (now() - c.added_at) / 10, '2 s') END
          FROM rest r WHERE c.id = r.id AND NOT isempty(r.children)
    ), ended AS (
        DELETE FROM awa.workflow_chores c
         WHERE c.id = ANY (ARRAY(SELECT r.id FROM rest r WHERE isempty(r.children)))
        RETURNING c.workflow_id, c.action
    ), woken AS (  -- the failures that remain count from now on
        INSERT INTO awa.workflow_inbox (workflow_id)
        SELECT e.workflow_id FROM ended e WHERE e.action <> 'cancel'
        UNION
        SELECT s.workflow_id FROM ended e
         CROSS JOIN LATERAL (SELECT x.parent_step FROM awa.finished_jobs x
                              WHERE x.job_id = e.workflow_id OFFSET 0) f
         CROSS JOIN LATERAL (SELECT x.workflow_id FROM awa.workflow_steps x
                              WHERE x.id = f.parent_step OFFSET 0) s
         WHERE e.action = 'abandon'
    )
    SELECT coalesce(sum(p.jobs), 0) INTO done FROM parts p;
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
    ended := ARRAY(SELECT f.job_id FROM awa.finished_jobs f
                    WHERE f.job_id = ANY (p_workflows) AND nullif(f.state, 'cancelled') IS NULL
                      FOR SHARE SKIP LOCKED);
    PERFORM awa.pause_point('cascade.after_workflows');
    busy := ARRAY(SELECT f.job_id FROM awa.finished_jobs f
                   WHERE f.job_id = ANY (p_workflows) AND nullif(f.state, 'cancelled') IS NULL
                  EXCEPT SELECT unnest(ended));
    ended := ended || awa.gone_jobs(ARRAY(SELECT unnest(p_workflows) EXCEPT SELECT unnest(ended)));
    -- An operation that has listed a child cancels it itself, so that its totals are as previewed.
    later := awa.pending_in_operations(p_ids, '{cancel}') || ARRAY(
        SELECT u.id FROM unnest(p_workflows, p_ids) u(workflow_id, id)
         WHERE (u.workflow_id IN (SELECT unnest(busy))) IS TRUE);
    SELECT * INTO locked FROM awa.lock_waiting_set(ARRAY(
        SELECT u.id FROM unnest(p_workflows, p_ids) u(workflow_id, id)
         WHERE (u.workflow_id IN (SELECT unnest(ended))) IS TRUE
        EXCEPT SELECT unnest(later)));
    IF cardinality(locked.ids) > 0 THEN
        SELECT array_agg(c.job_id) AS ids, array_agg(c.before) AS befores INTO changed
          FROM awa.cancel_many(locked.ids, locked.lanes, locked.seqs, locked.slots,
                               'its workflow was cancelled') c;
        INSERT INTO awa.cancelled_children (workflow_id, job_id, finalized_at, before)
        SELECT s.workflow_id, u.id, f.finalized_at, u.before
          FROM unnest(changed.ids, changed.befores) u(id, before)
         CROSS JOIN LATERAL (SELECT x.finalized_at, x.parent_step FROM awa.finished_jobs x
                              WHERE x.job_id = u.id OFFSET 0) f
         CROSS JOIN LATERAL (SELECT x.workflow_id FROM awa.workflow_steps x
                              WHERE x.id = f.parent_step OFFSET 0) s
        ON CONFLICT (workflow_id, job_id) DO UPDATE
           SET finalized_at = excluded.finalized_at, before = excluded.before;
    END IF;
    PERFORM awa.ask_to_stop(ARRAY(SELECT a.lane_seq FROM awa.running_attempts(locked.rest) a));
    RETURN later || ARRAY(SELECT e.job_id FROM awa.explain_not_waiting(locked.rest) e
                           WHERE e.reason IN ('claimed', 'locked'));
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
    ended bigint[] := ARRAY(SELECT f.job_id FROM awa.finished_jobs f
                             WHERE f.job_id = ANY (p_ids) AND nullif(f.state, 'completed') > '');
    locked bigint[];
    chosen record;
BEGIN
    locked := ARRAY(SELECT f.job_id FROM awa.finished_jobs f
                     WHERE f.job_id = ANY (ARRAY(
                           SELECT unnest(ended) EXCEPT
                           SELECT unnest(awa.pending_in_operations(ended, NULL))))
                     ORDER BY f.job_id FOR UPDATE SKIP LOCKED);
    SELECT array_agg(k.id) AS ids, array_agg(k.changes) AS changes,
           array_agg(k.retried) AS retried, array_agg(k.run_at) AS children_at INTO chosen
      FROM (SELECT DISTINCT ON (u.id) u.id, c.run_at,
                   CASE WHEN c.action = 'retry' THEN c.workflow_id END AS retried,
                   -- Keeping the error makes a child that is a workflow retry its own children.
                   CASE WHEN c.action = 'restore' THEN b.before
                        -- A retry that is spread over a period starts them with their workflow.
                        WHEN c.run_at > greatest(clock_timestamp(),
                                                 (b.before ->> 'run_at')::timestamptz)
                             AND b.before ->> 'callback_id' IS NULL
                        THEN jsonb_build_object('state', 'scheduled', 'run_at', c.run_at)
                        ELSE coalesce(b.before - 'error', jsonb_build_object(
                                 'state', 'available', 'run_at', clock_timestamp())) END AS changes
              FROM unnest(p_chores, p_ids) u(chore, id)
             CROSS JOIN LATERAL (SELECT x.workflow_id, x.action, x.added_at, x.run_at
                                   FROM awa.workflow_chores x WHERE x.id = u.chore OFFSET 0) c
             CROSS JOIN LATERAL (SELECT x.finalized_at FROM awa.finished_jobs x
                                  WHERE x.job_id = u.id AND x.state <> 'completed' OFFSET 0) f
              LEFT JOIN LATERAL (
                   SELECT x.before FROM awa.cancelled_children x
                    WHERE x.workflow_id = c.workflow_id AND x.job_id = u.id
                      AND x.finalized_at = f.finalized_at
                      -- It can only wait for a callback that is still open.
                      AND (x.before ->> 'callback_id' IS NULL OR EXISTS (
                           SELECT FROM awa.callbacks k WHERE k.resolution IS NULL
                              AND k.callback_id = (x.before ->> 'callback_id')::uuid))
                   OFFSET 0) b ON true
             WHERE (u.id IN (SELECT unnest(locked))) IS TRUE
               AND (b.before IS NOT NULL
                    OR c.action = 'retry' AND f.finalized_at <= c.added_at
                       AND NOT EXISTS (SELECT FROM awa.dlq_entries q
                                        WHERE q.job_id = u.id OFFSET 0))
             ORDER BY u.id, c.action DESC) k;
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
        SELECT c.* FROM awa.restore_jobs(p_ids, NULL, NULL, NULL, p_changes, p_run_ats) c
    ), noted AS (
        INSERT INTO awa.revived_children AS r (workflow_id, job_id, attempt, before)
        SELECT u.workflow_id, c.job_id, c.attempt, c.before
          FROM changed c FULL JOIN unnest(p_ids, p_retried) u(id, workflow_id)
            ON u.id = c.job_id
         WHERE (c.outcome = 'moved' AND u.workflow_id IS NOT NULL) IS TRUE
        ON CONFLICT (workflow_id, job_id) DO UPDATE
           SET revived_at = excluded.revived_at, attempt = excluded.attempt,
               before = excluded.before
    )
    SELECT ARRAY(SELECT c.job_id FROM changed c WHERE c.outcome = 'locked') INTO busy;
    RETURN busy;
END $$;

CREATE OR REPLACE TRIGGER wake_leader AFTER INSERT ON awa.workflow_chores
    FOR EACH ROW EXECUTE FUNCTION awa.wake_leader();
