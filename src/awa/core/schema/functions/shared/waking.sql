-- Wakes idle workers, the leader, and clients that wait for a job.
--
-- A transaction that notifies holds a server-wide lock until its commit is durable. So it notifies
-- only if somebody waits, and under load it leaves that to the relay (apps/worker/relay) or to its
-- own client. See "Notify workers" in docs/internals/engine.md.

-- Lets this transaction commit without waiting for the disk. It must change nothing but
-- notifications and the relay's lease, which don't matter after a crash: all workers claim again.
CREATE OR REPLACE FUNCTION awa.skip_commit_wait() RETURNS void
LANGUAGE sql VOLATILE RETURN set_config('synchronous_commit', 'off', true)::void;

CREATE OR REPLACE FUNCTION awa.clock_us() RETURNS bigint
LANGUAGE sql VOLATILE RETURN (date_part('epoch', clock_timestamp()) * 1e6)::bigint;

CREATE OR REPLACE FUNCTION awa.relay_lease_us() RETURNS bigint
LANGUAGE sql IMMUTABLE RETURN 1000000;

-- Returns whether a lease with this end is valid. If it ends later than a new one would, the clock
-- has been set back.
CREATE OR REPLACE FUNCTION awa.is_relay_in_force(p_end_us bigint) RETURNS boolean
LANGUAGE sql VOLATILE
    RETURN p_end_us - awa.clock_us() <@ int8range(0, awa.relay_lease_us(), '(]');

-- Returns whether the relay will announce the rows that this transaction has written.
-- The sequence holds the end of the relay's lease, in microseconds since 1970. The value is negative
-- while the relay only waits for earlier transactions, and 0 once it has finished.
-- A role whose rights were granted by hand may lack the sequence, and notifies as usual.
CREATE OR REPLACE FUNCTION awa.is_relayed() RETURNS boolean
LANGUAGE sql VOLATILE
    RETURN CASE WHEN has_sequence_privilege('awa.relay_lease'::regclass, 'SELECT')
                THEN awa.is_relay_in_force(pg_sequence_last_value('awa.relay_lease')) END IS TRUE;

-- Notifies at the commit. A durable commit also adds to the load, which listeners count.
CREATE OR REPLACE FUNCTION awa.notify_counted(p_channel text, p_payload text) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    unused text;
BEGIN
    unused := pg_notify(p_channel, p_payload);
    IF current_setting('synchronous_commit') <> 'off' THEN
        unused := pg_notify('awa_relay', 'commit');  -- sent once, however often it is repeated
    END IF;
END $$;

-- Notifies at the commit. Under load, a client that has set awa.forwards receives the notification
-- instead, and sends it after the commit: see core/db/forwarding.py.
CREATE OR REPLACE FUNCTION awa.notify_or_forward(p_channel text, p_payload text) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    IF current_setting('awa.forwards', true) = 'true' AND awa.is_relayed() THEN
        -- INFO reaches the client whatever its client_min_messages.
        RAISE INFO USING ERRCODE = 'AW005', MESSAGE = p_channel, DETAIL = p_payload;
    ELSE
        PERFORM awa.notify_counted(p_channel, p_payload);
    END IF;
END $$;

-- Sends forwarded notifications, in a transaction of their own.
CREATE OR REPLACE FUNCTION awa.send_notifications(p_channels text[], p_payloads text[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    PERFORM awa.skip_commit_wait(), pg_notify(message.channel, message.payload)
       FROM unnest(p_channels, p_payloads) message(channel, payload);
END $$;

-- Returns whether a queue has an idle worker, whose listener holds a shared lock.
CREATE OR REPLACE FUNCTION awa.has_idle_worker(p_queue text) RETURNS boolean
LANGUAGE sql VOLATILE
    -- Lock and unlock in one expression. If the call were cancelled between two statements, the
    -- session would keep the lock.
    RETURN CASE WHEN pg_try_advisory_lock(awa.idle_lock(), hashtext(p_queue))
                THEN NOT pg_advisory_unlock(awa.idle_lock(), hashtext(p_queue)) ELSE true END;

-- Wakes an idle worker of this queue, if there is one, whatever the load. For new jobs, call
-- awa.announce_jobs instead.
-- A transaction can set awa.wake to 'later': the function then sets it to 'wanted' instead of
-- notifying, and the caller notifies after the commit. With 'never', the workers have to poll.
CREATE OR REPLACE FUNCTION awa.notify_if_idle(p_queue text) RETURNS void
LANGUAGE sql VOLATILE
    RETURN CASE WHEN NOT awa.has_idle_worker(p_queue) THEN ''::void
                WHEN current_setting('awa.wake', true) = 'never' THEN ''::void
                WHEN current_setting('awa.wake', true) = 'later'
                THEN set_config('awa.wake', 'wanted', true)::void
                ELSE awa.notify_counted('awa_ready', p_queue) END;

-- Wakes an idle worker for jobs that this transaction has put into a lane, unless the relay will.
-- A worker's own transactions don't wait for the relay, which would slow down each link of a chain,
-- such as the jobs of one concurrency key.
CREATE OR REPLACE FUNCTION awa.announce_jobs(p_queue text) RETURNS void
LANGUAGE sql VOLATILE
    RETURN CASE WHEN NOT awa.is_relayed() THEN awa.notify_if_idle(p_queue)
                WHEN current_setting('awa.forwards', true) IS DISTINCT FROM 'true' THEN ''::void
                WHEN awa.has_idle_worker(p_queue) THEN awa.notify_or_forward('awa_ready', p_queue)
           END;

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
