-- Wakes an idle worker of this queue, if there is one. NOTIFY serializes all commits of the server,
-- so it is sent only if a worker is idle. The listener of an idle worker holds a shared lock, which
-- this function probes. A transaction can set awa.wake to 'later': the function then sets it to
-- 'wanted' instead of notifying, and the caller notifies after the commit.
CREATE OR REPLACE FUNCTION awa.notify_if_idle(p_queue text) RETURNS void
LANGUAGE sql VOLATILE
    -- Lock and unlock in one expression. If the call were cancelled between two statements, the
    -- session would keep the lock.
    RETURN CASE WHEN pg_try_advisory_lock(4713, hashtext(p_queue))
                THEN pg_advisory_unlock(4713, hashtext(p_queue))::text::void
                WHEN current_setting('awa.wake', true) = 'later'
                THEN set_config('awa.wake', 'wanted', true)::void
                ELSE pg_notify('awa_ready', p_queue) END;

-- Marks the worker's listener as idle and returns whether that worked. It never waits: while a
-- producer probes the lock, the worker continues to poll and tries again.
CREATE OR REPLACE FUNCTION awa.mark_idle(p_queue text) RETURNS boolean
LANGUAGE sql VOLATILE RETURN pg_try_advisory_lock_shared(4713, hashtext(p_queue));

CREATE OR REPLACE FUNCTION awa.mark_busy(p_queue text) RETURNS boolean
LANGUAGE sql VOLATILE RETURN pg_advisory_unlock_shared(4713, hashtext(p_queue));
