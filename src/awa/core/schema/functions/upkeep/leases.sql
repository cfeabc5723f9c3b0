-- Takes or renews a lease, by the database's clock, and returns its current state.
-- index: leases primary key
-- params: name, holder, duration in seconds, the time (null: now). Each new holder gets a higher
--         fence.
CREATE OR REPLACE FUNCTION awa.take_lease(p_name text, p_holder uuid, p_ttl_s float8,
                                          p_now timestamptz DEFAULT NULL)
RETURNS TABLE (name text, holder uuid, fence bigint, expires_at timestamptz, held boolean)
LANGUAGE plpgsql VOLATILE AS $$
#variable_conflict use_column
DECLARE
    now_ constant timestamptz := coalesce(p_now, clock_timestamp());
BEGIN
    RETURN QUERY
    INSERT INTO awa.leases AS l (name, holder, acquired_at, expires_at)
    VALUES (p_name, p_holder, now_, now_ + make_interval(secs => p_ttl_s))
    ON CONFLICT (name) DO UPDATE
       SET holder = p_holder, expires_at = excluded.expires_at,
           acquired_at = CASE WHEN l.holder = p_holder THEN l.acquired_at ELSE now_ END,
           fence = CASE WHEN l.holder = p_holder THEN l.fence ELSE l.fence + 1 END
     WHERE l.holder = p_holder OR l.expires_at <= now_
        -- No lease lasts that long, so the clock was set back.
        OR l.expires_at > now_ + make_interval(secs => p_ttl_s, mins => 10)
    RETURNING l.name, l.holder, l.fence, l.expires_at, true;
    IF NOT FOUND THEN
        RETURN QUERY SELECT l.name, l.holder, l.fence, l.expires_at, false FROM awa.leases l
            WHERE l.name = p_name;
    END IF;
END $$;

-- Releases a lease, so that the next leader doesn't have to wait until it expires.
CREATE OR REPLACE FUNCTION awa.release_lease(p_name text, p_holder uuid) RETURNS boolean
LANGUAGE sql VOLATILE AS $$
    WITH released AS (
        UPDATE awa.leases l SET expires_at = '-infinity' WHERE l.name = p_name
            AND l.holder = p_holder RETURNING 1
    ) SELECT EXISTS (SELECT FROM released);
$$;

-- Returns a time that separates the commits before the server's last restart, crash or promotion
-- from the commits after it. A new leader learns from it of an outage that it hasn't seen.
CREATE OR REPLACE FUNCTION awa.server_interrupted_at() RETURNS timestamptz
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    -- After a recovery, the second time stays at the last commit that was replayed.
    RETURN greatest(pg_postmaster_start_time(), pg_last_xact_replay_timestamp());
EXCEPTION WHEN feature_not_supported OR object_not_in_prerequisite_state
            OR insufficient_privilege THEN
    RETURN pg_postmaster_start_time();  -- some managed servers refuse the functions of recovery
END $$;
