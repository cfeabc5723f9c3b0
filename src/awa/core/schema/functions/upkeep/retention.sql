-- The database stores how long ended jobs and other records are kept, so that it doesn't matter
-- which process leads. Each runtime reports the periods that it sets, and they outlast it.

-- Returns a retention period in seconds. The defaults are the same as in the class Settings.
-- index: retention primary key
-- params: completed, result, failed, callback, dlq or batch_op
CREATE OR REPLACE FUNCTION awa.retention_s(p_name text) RETURNS float8
LANGUAGE sql STABLE
    RETURN coalesce(
        (SELECT stored.keep_s FROM awa.retention stored WHERE stored.name = p_name),
        (SELECT ring.keep_s FROM awa.ring_retention ring WHERE p_name = 'completed'),
        86400 * CASE p_name WHEN 'completed' THEN 1 WHEN 'result' THEN 1 WHEN 'failed' THEN 30
                            WHEN 'callback' THEN 7 WHEN 'dlq' THEN 90 WHEN 'batch_op' THEN 90 END);

-- Returns the runtimes that are alive, or have ended since a time.
-- index: runtimes_unsettled, runtimes_ended
CREATE OR REPLACE FUNCTION awa.runtimes_since(p_since timestamptz)
RETURNS TABLE (is_alive boolean, roles text[], retention jsonb, started_at timestamptz,
               heartbeat_at timestamptz)
LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
BEGIN
    RETURN QUERY
    SELECT r.state = 'alive', r.roles, r.retention, r.started_at, r.heartbeat_at FROM awa.runtimes r
     WHERE r.state = 'alive' OR r.ended_at >= p_since;
END $$;

-- Returns the age in seconds at which the leader deletes a record.
-- index: as awa.runtimes_since
-- A process that doesn't report its settings may have set a longer period than the default. So a
-- default deletes nothing until its successor has had an hour to start. Every leader records its
-- period for completed jobs in awa.ring_retention.
CREATE OR REPLACE FUNCTION awa.deletion_age_s(p_name text) RETURNS float8
LANGUAGE sql STABLE
    RETURN CASE
        WHEN p_name = 'completed'
          OR EXISTS (SELECT FROM awa.retention stored WHERE stored.name = p_name)
          OR NOT EXISTS (SELECT FROM awa.runtimes_since(now() - interval '1 hour') runtime
                          WHERE runtime.retention IS NULL AND 'maintenance' = ANY (runtime.roles))
        THEN awa.retention_s(p_name) ELSE 36500 * 86400::float8 END;

-- Stores the periods that processes set, and returns awa.deletion_age_s for each period.
-- index: as awa.runtimes_since
-- A deletion can't be undone, so the longest period wins. A process that has stopped may only be
-- restarting. It counts for ten more minutes, unless one that sets the period has started since.
CREATE OR REPLACE FUNCTION awa.follow_retention()
RETURNS TABLE (period text, age_s float8, has_changed boolean)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    changed text[];
BEGIN
    WITH reported AS (
        SELECT setting.key AS name, setting.value::float8 AS keep_s, runtime.is_alive,
               runtime.heartbeat_at,
               max(runtime.started_at) OVER (PARTITION BY setting.key) AS latest_start
          FROM awa.runtimes_since(now() - interval '10 minutes') runtime,
               jsonb_each(runtime.retention) setting
    ), written AS (
        INSERT INTO awa.retention AS target (name, keep_s)
        SELECT reported.name, max(reported.keep_s) FROM reported
         WHERE reported.is_alive OR reported.heartbeat_at >= reported.latest_start
         GROUP BY reported.name
        -- An unchanged row isn't locked, and the order prevents deadlocks.
        EXCEPT SELECT stored.name, stored.keep_s FROM awa.retention stored ORDER BY 1
        ON CONFLICT (name) DO UPDATE SET keep_s = excluded.keep_s
        RETURNING target.name
    )
    SELECT ARRAY(SELECT written.name FROM written) INTO changed;
    RETURN QUERY
    SELECT known.name, awa.deletion_age_s(known.name), known.name = ANY (changed)
      FROM unnest('{completed,result,failed,callback,dlq,batch_op}'::text[]) known(name);
END $$;

-- Records that retention has deleted completed jobs that ended up to this time (null: none).
-- bound: one row
-- A stored time in the future is from before the clock was set back, so it is replaced.
CREATE OR REPLACE FUNCTION awa.advance_retention_horizon(p_upto timestamptz) RETURNS void
LANGUAGE sql VOLATILE STRICT AS $$
    INSERT INTO awa.retention_horizon AS horizon (deleted_upto) VALUES (p_upto)
        ON CONFLICT (one) DO UPDATE SET deleted_upto = excluded.deleted_upto
     WHERE horizon.deleted_upto NOT BETWEEN excluded.deleted_upto AND clock_timestamp();
$$;
