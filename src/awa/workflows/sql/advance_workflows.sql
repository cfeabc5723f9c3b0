-- How a waiting workflow is woken. It waits as a scheduled job, and _awa_awaits in its metadata
-- says for what. Events don't lock it, but append an unread row to awa.workflow_inbox.
--
-- The inbox also counts children. A step adds their number as `delta`, and completions subtract
-- from it, so the sum is the number of children that haven't completed. The step has ended when all
-- of those count as failed.

-- Reads the inboxes of workflows, and wakes those that can continue. Returns how many inboxes it
-- has dealt with. It waits for no lock.
-- moves: scheduled -> available
-- index: both of workflow_inbox; deferred_jobs primary key; the indexes of awa.can_continue,
--        awa.fill_windows and awa.report_gathers
-- bound: the given workflows, or the workflows of the oldest p_limit unread rows
-- params: the workflows of a worker that has ended attempts, or null for the leader; limit; the
--         time (null: now)
-- No wake-up is lost: each event commits with an unread row, which is deleted only before a check
-- that sees the event. No workflow is woken twice, because waking deletes its deferred row.
CREATE OR REPLACE FUNCTION awa.advance_workflows(
    p_ids bigint[], p_limit int DEFAULT 1000, p_now timestamptz DEFAULT NULL) RETURNS int
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off
SET enable_hashjoin = off SET enable_mergejoin = off AS $$
DECLARE
    now_ constant timestamptz := coalesce(p_now, clock_timestamp());
    -- A check counts the failures of a step. Workers leave the check to the leader if the step has
    -- more than this many uncompleted children.
    worker_max_children constant int := 1000;
    ids bigint[] := p_ids;
    read_ids bigint[];
    due bigint[];
    busy int := 0;
BEGIN
    PERFORM awa.require_read_committed();
    IF ids IS NULL THEN
        ids := ARRAY(SELECT inbox.workflow_id FROM awa.workflow_inbox inbox WHERE inbox.unread
                      ORDER BY inbox.added_at LIMIT p_limit);
    END IF;
    PERFORM awa.pause_point('wake.before_read');
    -- Replace the rows of each step with their sum, so that the inbox stays small.
    WITH gone AS (
        DELETE FROM awa.workflow_inbox inbox WHERE inbox.ctid = ANY (ARRAY(
            SELECT locked.ctid
              FROM (SELECT inbox.workflow_id, inbox.step_id FROM awa.workflow_inbox inbox
                     WHERE inbox.workflow_id = ANY (ids) GROUP BY inbox.workflow_id, inbox.step_id
                    HAVING bool_or(inbox.unread)
                       AND (p_ids IS NULL OR sum(inbox.delta) <= worker_max_children)) step
             CROSS JOIN LATERAL (
                   SELECT event.ctid FROM awa.workflow_inbox event
                    WHERE event.workflow_id = step.workflow_id AND event.step_id = step.step_id
                      FOR UPDATE SKIP LOCKED) locked))
        RETURNING inbox.workflow_id, inbox.step_id, inbox.delta
    ), sums AS (
        INSERT INTO awa.workflow_inbox (workflow_id, step_id, delta, unread)
        SELECT gone.workflow_id, gone.step_id, sum(gone.delta), false FROM gone
         GROUP BY gone.workflow_id, gone.step_id HAVING sum(gone.delta) <> 0
    )
    SELECT array_agg(DISTINCT gone.workflow_id) INTO read_ids FROM gone;
    PERFORM awa.fill_windows(ids);
    IF read_ids IS NULL THEN RETURN 0; END IF;
    PERFORM awa.report_gathers(read_ids);
    -- A new statement, so that it sees the events of all rows that were deleted.
    -- The CASE saves the check for workflows in other states.
    due := ARRAY(SELECT deferred.job_id FROM awa.deferred_jobs deferred
                  WHERE deferred.job_id = ANY (read_ids)
                    AND CASE WHEN deferred.state = 'scheduled'
                                  AND NOT awa.awaits_turn(deferred.parent_step, deferred.run_at)
                        THEN awa.can_continue(deferred.job_id, deferred.metadata -> '_awa_awaits',
                                              now_) END);
    IF cardinality(due) > 0 THEN busy := awa.wake_workflows(due); END IF;
    RETURN cardinality(read_ids) - busy;
END $$;

-- Ends the waits of these workflows. Returns how many it couldn't wake.
-- moves: scheduled -> available
-- index: deferred_jobs primary key
-- bound: the given rows
CREATE OR REPLACE FUNCTION awa.wake_workflows(p_ids bigint[]) RETURNS int
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    woken record;
    busy int;
BEGIN
    PERFORM awa.pause_point('wake.before_locks');
    -- The wait is over. If it stayed in the metadata, it would also end the snooze of a
    -- middleware, or of a worker that doesn't know the kind.
    WITH changed AS (
        UPDATE awa.deferred_jobs workflow SET run_at = least(workflow.run_at, clock_timestamp()),
               metadata = workflow.metadata || '{"_awa_awaits": null}'
         WHERE workflow.job_id = ANY (ARRAY(
               SELECT locked.job_id
                 FROM (SELECT deferred.job_id, deferred.state FROM awa.deferred_jobs deferred
                        WHERE deferred.job_id = ANY (p_ids) OFFSET 0
                          FOR UPDATE SKIP LOCKED) locked
                WHERE locked.state = 'scheduled'))
        RETURNING workflow.job_id, workflow.queue
    )
    SELECT array_agg(changed.job_id) AS ids, array_agg(DISTINCT changed.queue) AS queues INTO woken
      FROM changed;
    IF woken.ids IS NOT NULL THEN
        PERFORM awa.make_ready(pg_current_xact_id(), woken.ids);
        PERFORM awa.announce_jobs(queue_name) FROM unnest(woken.queues) queue_name;
    END IF;
    -- The session that holds a workflow may leave it waiting, so it is checked again.
    INSERT INTO awa.workflow_inbox (workflow_id)
    SELECT unnest(p_ids) EXCEPT SELECT unnest(woken.ids);
    GET DIAGNOSTICS busy = ROW_COUNT;
    RETURN busy;
END $$;

-- Returns whether all children of an awaited step have ended, or an awaited signal has arrived.
-- While a workflow waits for the losing children of `awa.first` to stop, nothing else wakes it.
-- index: workflow_steps (workflow_id, key), workflow_inbox (workflow_id, step_id); the indexes of
--        awa.failed_children and awa.unreceived_signals; workflow_chores (workflow_id, step_id)
-- bound: the awaited steps and their failures
-- params: the workflow, its metadata _awa_awaits (which any program can write), the time
CREATE OR REPLACE FUNCTION awa.can_continue(p_id bigint, p_awaits jsonb, p_now timestamptz)
RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF p_awaits ? 'losers' THEN
        RETURN NOT EXISTS (SELECT FROM awa.workflow_chores chore
                            WHERE chore.workflow_id = p_id
                              AND chore.action IN ('abandon', 'outlast'));
    ELSIF EXISTS (
        SELECT FROM jsonb_path_query(p_awaits, '$.steps[*]') awaited_key
         CROSS JOIN LATERAL (
               SELECT step.id FROM awa.workflow_steps step
                WHERE step.workflow_id = p_id AND step.key = awaited_key #>> '{}' OFFSET 0) step
         WHERE (SELECT coalesce(sum(inbox.delta), 0) FROM awa.workflow_inbox inbox
                 WHERE inbox.workflow_id = p_id AND inbox.step_id = step.id)
               <= (SELECT count(*) FROM awa.failed_children(step.id, p_now))) THEN
        RETURN true;
    ELSIF p_awaits ? 'signals' THEN
        RETURN EXISTS (SELECT FROM awa.unreceived_signals(p_id) signal
                        WHERE p_awaits -> 'signals' ? signal.name);
    END IF;
    RETURN false;
END $$;

-- Schedules a check whenever a workflow begins to wait, because the awaited event may have happened
-- while the workflow was running, cancelled or held.
CREATE OR REPLACE FUNCTION awa.report_waiting() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    INSERT INTO awa.workflow_inbox (workflow_id) VALUES (new.job_id);
    RETURN NULL;
END $$;

CREATE OR REPLACE TRIGGER report_waiting AFTER INSERT OR UPDATE OF state ON awa.deferred_jobs
    FOR EACH ROW WHEN (new.state = 'scheduled'
                       AND new.metadata -> '_awa_awaits' ?| '{steps,signals,gather}')
    EXECUTE FUNCTION awa.report_waiting();

CREATE OR REPLACE TRIGGER wake_leader AFTER INSERT ON awa.workflow_inbox
    FOR EACH ROW WHEN (new.unread) EXECUTE FUNCTION awa.wake_leader();
