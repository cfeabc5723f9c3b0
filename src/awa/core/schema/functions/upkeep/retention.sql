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

-- Returns whether two versions of tasks may belong to one program: they have a kind in common, or
-- one has no tasks (null).
-- index: seq scan of task_declarations, a small table
CREATE OR REPLACE FUNCTION awa.are_related_versions(p_one text, p_other text) RETURNS boolean
LANGUAGE sql STABLE
    RETURN (p_one = p_other) IS NOT FALSE OR EXISTS (
        SELECT FROM awa.task_declarations one JOIN awa.task_declarations other USING (kind)
         WHERE one.version = p_one AND other.version = p_other);

-- Returns the processes that have a say in each period that one of them sets: those that set it,
-- and those with maintenance, whose keep_s is null if they don't. Equal processes share a row.
-- index: runtimes_unsettled, runtimes_ended
-- A process that has stopped may only be restarting, so it counts for ten more minutes. That ends
-- when a successor, a process of the same application, sets the period. If the stopped process has
-- set it too, the successor must have started since.
CREATE OR REPLACE FUNCTION awa.retention_requests()
RETURNS TABLE (period text, keep_s float8, is_alive boolean, has_maintenance boolean, app text,
               example text)
LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
#variable_conflict use_column
BEGIN
    RETURN QUERY
    WITH processes AS MATERIALIZED (
        SELECT r.app, r.task_version, r.retention, r.state = 'alive' AS is_alive,
               'maintenance' = ANY (r.roles) AS has_maintenance, max(r.started_at) AS started_at,
               max(r.heartbeat_at) AS heartbeat_at, min(r.host || ':' || r.pid) AS example
          FROM awa.runtimes r WHERE r.state = 'alive' OR r.ended_at >= now() - interval '10 minutes'
         GROUP BY 1, 2, 3, 4, 5
    ), periods AS (
        SELECT DISTINCT jsonb_object_keys(process.retention) AS name FROM processes process
    )
    SELECT period.name, own.keep_s, process.is_alive, process.has_maintenance, process.app,
           process.example
      FROM periods period CROSS JOIN processes process
     CROSS JOIN LATERAL (SELECT (process.retention -> period.name)::float8) own(keep_s)
     WHERE (own.keep_s IS NOT NULL OR process.has_maintenance)
       AND (process.is_alive OR NOT EXISTS (
            SELECT FROM processes successor
             WHERE successor.retention ? period.name
               AND successor.app IS NOT DISTINCT FROM process.app
               AND awa.are_related_versions(successor.task_version, process.task_version)
               AND (successor.started_at > process.heartbeat_at
                    OR successor.is_alive AND own.keep_s IS NULL)));
END $$;

-- Stores the periods that processes set, and returns awa.deletion_age_s for each period.
-- index: as awa.retention_requests
-- A deletion can't be undone. So the longest period wins, and it replaces a longer stored one only
-- if all processes with maintenance set the period, and one of them is alive.
CREATE OR REPLACE FUNCTION awa.follow_retention()
RETURNS TABLE (period text, age_s float8, has_changed boolean)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    changed text[];
BEGIN
    WITH agreed AS (
        SELECT request.period, max(request.keep_s) AS keep_s FROM awa.retention_requests() request
         GROUP BY request.period
        HAVING max(request.keep_s) >= awa.retention_s(request.period)
            OR bool_and(request.keep_s IS NOT NULL)
           AND bool_or(request.is_alive AND request.has_maintenance)
    ), written AS (
        INSERT INTO awa.retention AS target (name, keep_s)
        SELECT agreed.period, agreed.keep_s FROM agreed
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
