CREATE OR REPLACE FUNCTION awa.refuse_isolation() RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    RAISE EXCEPTION 'awa functions require READ COMMITTED, this transaction uses %',
        upper(current_setting('transaction_isolation'))
        USING ERRCODE = '25001',
              HINT = 'Begin the transaction with ISOLATION LEVEL READ COMMITTED.';
END $$;

-- Raises an error unless the transaction is READ COMMITTED. The engine reads again in a new
-- statement after it has waited for locks. A frozen snapshot would hide what was committed
-- meanwhile, and jobs would run twice.
CREATE OR REPLACE FUNCTION awa.require_read_committed() RETURNS void
LANGUAGE sql VOLATILE
    RETURN CASE WHEN current_setting('transaction_isolation')
                     NOT IN ('read committed', 'read uncommitted') THEN awa.refuse_isolation() END;

-- Waits for the lock of a pause point, without the lock_timeout of the calling function.
CREATE OR REPLACE FUNCTION awa.wait_at_pause_point(place text) RETURNS void
LANGUAGE plpgsql VOLATILE SET lock_timeout = 0 AS $$
BEGIN
    PERFORM pg_advisory_lock(awa.pause_point_lock(), hashtext(place));
    PERFORM pg_advisory_unlock(awa.pause_point_lock(), hashtext(place));
END $$;

-- Waits at a named pause point while a test holds its lock. Only tests enable pause points.
CREATE OR REPLACE FUNCTION awa.pause_point(place text) RETURNS void
LANGUAGE sql VOLATILE
    RETURN CASE WHEN place = ANY (string_to_array(current_setting('awa.pause_points', true), ','))
                THEN awa.wait_at_pause_point(place) ELSE ''::void END;
