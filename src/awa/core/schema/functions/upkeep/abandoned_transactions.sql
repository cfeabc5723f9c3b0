-- A worker that freezes or loses its host in the middle of a transaction keeps its locks, possibly
-- for hours. They would block its lane, and the rescue of all jobs. A timeout for idle transactions
-- would also hit live workers whose event loop is blocked. So the functions that lock something for
-- a worker mark their transaction, and the leader ends the marked sessions of dead workers.

-- Marks this transaction as a runtime's, without ever waiting. Does nothing for null.
-- A runtime also forwards its notifications under load: see awa.notify_or_forward.
CREATE OR REPLACE FUNCTION awa.mark_transaction(p_runtime uuid) RETURNS boolean
LANGUAGE sql VOLATILE
    RETURN CASE WHEN pg_try_advisory_xact_lock_shared(awa.runtime_lock(), uuid_hash(p_runtime))
                THEN set_config('awa.forwards', 'true', true)::boolean END;

-- Ends the sessions in which runtimes without a heartbeat have left a transaction open. Returns
-- each session, and whether this role was allowed to end it. That takes the privileges of the
-- session's role, or both pg_read_all_stats and pg_signal_backend.
-- bound: the runtimes; reads pg_locks only while one of them has to be rescued
-- params: as awa.rescue
CREATE OR REPLACE FUNCTION awa.end_abandoned_transactions(p_stale_after_s float8, p_now timestamptz)
RETURNS TABLE (pid int, is_ended boolean)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    marks constant oid[] := ARRAY(
        SELECT uuid_hash(r.id)::oid FROM awa.runtimes r
         WHERE NOT r.settled AND r.heartbeat_at < p_now - make_interval(secs => p_stale_after_s));
    is_hidden boolean;  -- this role can't see what the session is waiting for
BEGIN
    IF marks = '{}' OR NOT has_table_privilege('pg_locks', 'SELECT') THEN
        RETURN;
    END IF;
    FOR pid, is_hidden IN
        SELECT mark.pid, activity.state IS NULL
          FROM pg_locks mark
          JOIN pg_database db ON db.oid = mark.database
         CROSS JOIN LATERAL pg_stat_get_activity(mark.pid) activity
         WHERE db.datname = current_database() AND activity.pid = mark.pid
           AND mark.locktype = 'advisory' AND mark.objsubid = 2
           AND mark.classid = awa.runtime_lock() AND mark.objid = ANY (marks)
           -- Never a commit that waits for a standby. A hidden session may be in one, so it is
           -- only reported.
           AND (activity.wait_event_type = 'Client' OR activity.state IS NULL)
    LOOP
        BEGIN
            IF NOT is_hidden THEN
                PERFORM pg_terminate_backend(pid);
            END IF;
            is_ended := NOT is_hidden;
        EXCEPTION WHEN insufficient_privilege THEN
            is_ended := false;
        END;
        RETURN NEXT;
    END LOOP;
END $$;
