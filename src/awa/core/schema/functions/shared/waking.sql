-- Wakes an idle worker of this queue, if there is one. NOTIFY serializes all commits of the server,
-- so it is sent only if a worker is idle. The listener of an idle worker holds a shared lock, which
-- this function probes. A transaction can set awa.wake to 'later': the function then sets it to
-- 'wanted' instead of notifying, and the caller notifies after the commit. With 'never', the
-- workers have to poll.
CREATE OR REPLACE FUNCTION awa.notify_if_idle(p_queue text) RETURNS void
LANGUAGE sql VOLATILE
    -- Lock and unlock in one expression. If the call were cancelled between two statements, the
    -- session would keep the lock.
    RETURN CASE WHEN pg_try_advisory_lock(awa.idle_lock(), hashtext(p_queue))
                THEN pg_advisory_unlock(awa.idle_lock(), hashtext(p_queue))::text::void
                WHEN current_setting('awa.wake', true) = 'never' THEN ''::void
                WHEN current_setting('awa.wake', true) = 'later'
                THEN set_config('awa.wake', 'wanted', true)::void
                ELSE pg_notify('awa_ready', p_queue) END;

-- Marks the worker's listener as idle and returns whether that worked. It never waits: while a
-- producer probes the lock, the worker continues to poll and tries again.
CREATE OR REPLACE FUNCTION awa.mark_idle(p_queue text) RETURNS boolean
LANGUAGE sql VOLATILE RETURN pg_try_advisory_lock_shared(awa.idle_lock(), hashtext(p_queue));

CREATE OR REPLACE FUNCTION awa.mark_busy(p_queue text) RETURNS boolean
LANGUAGE sql VOLATILE RETURN pg_advisory_unlock_shared(awa.idle_lock(), hashtext(p_queue));

-- Sends the line of a queue: the listeners of its idle workers, in the order of their next turns.
-- Returns the caller's process id. See apps/worker/claiming/round_robin.py.
-- bound: reads pg_locks once; lists p_limit listeners, because NOTIFY allows 8,000 bytes
-- params: queue, limit, wake (whom the message wakes, or null)
-- Workers of 0.6 claim for every job. They don't hold the line's lock, and are left out.
CREATE OR REPLACE FUNCTION awa.announce_line(p_queue text, p_limit int, p_wake text) RETURNS int
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    IF has_table_privilege('pg_locks', 'SELECT')
       AND pg_try_advisory_lock_shared(awa.line_lock(), 0) THEN
        PERFORM awa.notify_line(p_queue, jsonb_build_object(
            'id', gen_random_uuid(), 'wake', p_wake, 'line', ARRAY(
                SELECT l.pid FROM pg_locks l JOIN pg_database d ON d.oid = l.database
                 WHERE d.datname = current_database() AND l.locktype = 'advisory' AND l.granted
                   AND l.objsubid = 2
                   AND (l.classid, l.objid)
                       IN ((awa.idle_lock(), hashtext(p_queue)::oid), (awa.line_lock(), 0))
                 GROUP BY l.pid HAVING count(*) = 2
                 ORDER BY l.pid <= pg_backend_pid(), l.pid LIMIT p_limit)));
    END IF;
    RETURN pg_backend_pid();
END $$;

-- Sends a message to the workers of a queue, unless a full notification queue would fail the
-- commit. A runtime of a paused release finds no jobs, so its claims say nothing about the queue.
-- params: queue, message, runtime (whose claim the message reports, or null)
CREATE OR REPLACE FUNCTION awa.notify_line(p_queue text, p_message jsonb,
                                           p_runtime uuid DEFAULT NULL) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    IF p_runtime IS NOT NULL AND awa.is_paused_runtime(p_runtime) THEN RETURN; END IF;
    IF pg_notification_queue_usage() < 0.9 THEN
        PERFORM pg_notify('awa_control', (p_message || jsonb_build_object('turns', p_queue))::text);
    END IF;
END $$;
