-- Reads the inboxes of workflows, and wakes those that can continue. Returns how many inboxes it
-- has dealt with. It waits for no lock.
-- moves: scheduled -> available
-- index: both of workflow_inbox; deferred_jobs primary key; the indexes of awa.can_continue
-- bound: the given workflows, or the workflows of the oldest p_limit unread rows
-- params: the workflows of a worker that has ended attempts, or null for the leader; limit; the
--         time (null: now)
-- No wake-up is lost: each event commits with an unread row, which is deleted only before a check
-- that sees the event. No workflow is woken twice, because waking deletes its deferred row.
CREATE OR REPLACE FUNCTION awa.advance_workflows(
    p_ids bigint[], p_limit int DEFAULT 1000, p_now timestamptz DEFAULT NULL) RETURNS int
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off
SET enable_hashjoin = off SET enable_mergejoin = off SET jit = off AS $$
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
        ids := ARRAY(SELECT i.workflow_id FROM awa.workflow_inbox i WHERE i.unread
                      ORDER BY i.added_at LIMIT p_limit);
    END IF;
    PERFORM awa.pause_point('wake.before_read');
    WITH gone AS (
        DELETE FROM awa.workflow_inbox d WHERE d.ctid = ANY (ARRAY(
            SELECT r.ctid
              FROM (SELECT i.workflow_id, i.step_id FROM awa.workflow_inbox i
                     WHERE i.workflow_id = ANY (ids) GROUP BY i.workflow_id, i.step_id
                    HAVING bool_or(i.unread)
                       AND (p_ids IS NULL OR sum(i.delta) <= worker_max_children)) k
             CROSS JOIN LATERAL (SELECT x.ctid FROM awa.workflow_inbox x
                                  WHERE x.workflow_id = k.workflow_id AND x.step_id = k.step_id
                                    FOR UPDATE SKIP LOCKED) r))
        RETURNING d.workflow_id, d.step_id, d.delta
    ), sums AS (
        INSERT INTO awa.workflow_inbox (workflow_id, step_id, delta, unread)
        SELECT g.workflow_id, g.step_id, sum(g.delta), false FROM gone g
         GROUP BY g.workflow_id, g.step_id HAVING sum(g.delta) <> 0
    )
    SELECT array_agg(DISTINCT g.workflow_id) INTO read_ids FROM gone g;
    IF read_ids IS NULL THEN RETURN 0; END IF;
    -- A new statement, so that it sees the events of all rows that were deleted.
    due := ARRAY(SELECT d.job_id FROM awa.deferred_jobs d
                  WHERE d.job_id = ANY (read_ids)
                    AND CASE WHEN d.state = 'scheduled'
                        THEN awa.can_continue(d.job_id, d.metadata -> '_awa_awaits', now_) END);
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
        UPDATE awa.deferred_jobs u SET run_at = least(u.run_at, clock_timestamp()),
               metadata = u.metadata || '{"_awa_awaits": null}'
         WHERE u.job_id = ANY (ARRAY(
               SELECT k.job_id FROM (SELECT d.job_id, d.state FROM awa.deferred_jobs d
                                      WHERE d.job_id = ANY (p_ids) OFFSET 0
                                        FOR UPDATE SKIP LOCKED) k
                WHERE k.state = 'scheduled'))
        RETURNING u.job_id, u.queue
    )
    SELECT array_agg(c.job_id) AS ids, array_agg(DISTINCT c.queue) AS queues INTO woken
      FROM changed c;
    IF woken.ids IS NOT NULL THEN
        PERFORM awa.make_ready(pg_current_xact_id(), woken.ids);
        PERFORM awa.notify_if_idle(q) FROM unnest(woken.queues) q;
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
        RETURN NOT EXISTS (SELECT FROM awa.workflow_chores c
                            WHERE c.workflow_id = p_id AND c.action IN ('abandon', 'outlast'));
    ELSIF EXISTS (
        SELECT FROM jsonb_path_query(p_awaits, '$.steps[*]') k
         CROSS JOIN LATERAL (SELECT x.id FROM awa.workflow_steps x
                              WHERE x.workflow_id = p_id AND x.key = k #>> '{}' OFFSET 0) s
         WHERE (SELECT coalesce(sum(i.delta), 0) FROM awa.workflow_inbox i
                 WHERE i.workflow_id = p_id AND i.step_id = s.id)
               <= (SELECT count(*) FROM awa.failed_children(s.id, p_now))) THEN
        RETURN true;
    ELSIF p_awaits ? 'signals' THEN
        RETURN EXISTS (SELECT FROM awa.unreceived_signals(p_id) g
                        WHERE p_awaits -> 'signals' ? g.name);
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
                       AND new.metadata -> '_awa_awaits' ?| '{steps,signals}')
    EXECUTE FUNCTION awa.report_waiting();

CREATE OR REPLACE TRIGGER wake_leader AFTER INSERT ON awa.workflow_inbox
    FOR EACH ROW WHEN (new.unread) EXECUTE FUNCTION awa.wake_leader();
