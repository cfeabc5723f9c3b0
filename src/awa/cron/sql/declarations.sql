-- Returns the schedules that live workers declare.
-- index: seq scan of runtimes, a small table
-- A runtime lists the name of each schedule, and also the name and version with a tab between them.
CREATE OR REPLACE FUNCTION awa.live_schedules() RETURNS TABLE (name text, app text, version text)
LANGUAGE sql STABLE AS $$
    SELECT DISTINCT split_part(entry, E'\t', 1), p.app, max(split_part(entry, E'\t', 2))
      FROM (SELECT DISTINCT r.app, r.schedules FROM awa.runtimes r WHERE r.state = 'alive') p,
           unnest(p.schedules) entry
     GROUP BY p.app, p.schedules, 1;
$$;

-- Returns the schedules that live workers declare in different ways, and since when.
-- index: seq scan of cron_declarations, a small table
CREATE OR REPLACE FUNCTION awa.disputed_schedules()
RETURNS TABLE (name text, versions int, since timestamptz)
LANGUAGE sql STABLE AS $$
    SELECT k.name, count(*)::int, max(k.since)
      FROM (SELECT d.name, min(d.first_declared_at) AS since
              FROM awa.cron_declarations d JOIN awa.live_schedules() l USING (name, app, version)
             GROUP BY d.name, d.cron_expr, d.every_s, d.timezone, d.missed, d.args::text,
                      d.options, d.start_at, d.end_at) k
     GROUP BY k.name HAVING count(*) > 1;
$$;

-- Stores a worker's declaration of a schedule, and returns the name that the schedule has in the
-- database: p_name, or p_own_name if another application has a different schedule of that name.
-- Null if both are taken. Applications share a schedule only while they declare it identically.
-- index: cron_jobs and cron_declarations primary keys
-- params: the two names; the columns of cron_declarations; the first tick from now on; bounds
-- The declaration is in force at once, unless a live worker declares the schedule differently.
CREATE OR REPLACE FUNCTION awa.declare_schedule(
    p_name text, p_own_name text, p_app text, p_version text, p_cron_expr text, p_every_s int,
    p_timezone text, p_missed text, p_args json, p_options jsonb, p_next timestamptz,
    p_start timestamptz DEFAULT NULL, p_end timestamptz DEFAULT NULL) RETURNS text
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    candidate text;
    schedule awa.cron_jobs;
BEGIN
    PERFORM awa.require_read_committed();
    FOREACH candidate IN ARRAY ARRAY[p_name, p_own_name] LOOP
        CONTINUE WHEN candidate IS NULL OR candidate <> p_own_name AND EXISTS (
            SELECT FROM awa.cron_jobs c WHERE c.name = p_own_name AND c.app = p_app);
        INSERT INTO awa.cron_jobs (name, app, version, cron_expr, every_s, timezone, missed, args,
                                   options, next_fire_at, start_at, end_at)
        VALUES (candidate, p_app, p_version, p_cron_expr, p_every_s, p_timezone, p_missed, p_args,
                p_options, p_next, p_start, p_end)
        -- Locks the row, so that it isn't removed before the next statement.
        ON CONFLICT (name) DO UPDATE SET name = excluded.name WHERE false;
        SELECT * INTO schedule FROM awa.cron_jobs c WHERE c.name = candidate FOR UPDATE;
        CONTINUE WHEN schedule.app = '' OR EXISTS (
            SELECT FROM (SELECT schedule.app, schedule.cron_expr, schedule.every_s,
                                schedule.timezone, schedule.missed, schedule.args, schedule.options,
                                schedule.start_at, schedule.end_at
                         UNION ALL
                         SELECT d.app, d.cron_expr, d.every_s, d.timezone, d.missed, d.args,
                                d.options, d.start_at, d.end_at
                           FROM awa.cron_declarations d
                           JOIN awa.live_schedules() l USING (name, app, version)
                          WHERE d.name = candidate) o
             WHERE o.app <> p_app
               AND (o.cron_expr, o.every_s, o.timezone, o.missed, o.args::text, o.options,
                    o.start_at, o.end_at)
                   IS DISTINCT FROM (p_cron_expr, p_every_s, p_timezone, p_missed, p_args::text,
                                     p_options, p_start, p_end));
        INSERT INTO awa.cron_declarations (name, app, version, cron_expr, every_s, timezone, missed,
                                           args, options, start_at, end_at)
        VALUES (candidate, p_app, p_version, p_cron_expr, p_every_s, p_timezone, p_missed, p_args,
                p_options, p_start, p_end)
        ON CONFLICT (name, app, version) DO UPDATE SET last_declared_at = clock_timestamp();
        IF (schedule.app, schedule.version) = (p_app, p_version) OR NOT EXISTS (
               SELECT FROM awa.live_schedules() l WHERE l.name = candidate) THEN
            PERFORM awa.use_declaration(candidate, schedule.version, p_app, p_version, p_next);
        END IF;
        RETURN candidate;
    END LOOP;
    RETURN NULL;
END $$;

-- Puts a declaration in force. Returns false if the schedule's version is no longer p_seen.
-- index: cron_jobs and cron_declarations primary keys
-- bound: waits up to 1 s for the schedule's row
-- params: name; its version as the caller read it; app and version of the declaration; its first
--         tick from now on
-- The schedule keeps its pause and its history, and its next tick if the times are unchanged. So a
-- retired schedule catches up, as after an outage, unless its name now belongs to another kind.
CREATE OR REPLACE FUNCTION awa.use_declaration(p_name text, p_seen text, p_app text, p_version text,
                                               p_next timestamptz) RETURNS boolean
LANGUAGE plpgsql VOLATILE SET lock_timeout = '1s' AS $$
DECLARE
    chosen awa.cron_declarations;
BEGIN
    PERFORM awa.require_read_committed();
    PERFORM FROM awa.cron_jobs c WHERE c.name = p_name AND c.version = p_seen FOR UPDATE;
    IF NOT FOUND THEN RETURN false; END IF;
    SELECT * INTO chosen FROM awa.cron_declarations d
     WHERE (d.name, d.app, d.version) = (p_name, p_app, p_version);
    IF NOT FOUND THEN RETURN false; END IF;
    UPDATE awa.cron_jobs c
       SET cron_expr = chosen.cron_expr, timezone = chosen.timezone, missed = chosen.missed,
           app = chosen.app, args = chosen.args, options = chosen.options,
           version = chosen.version, every_s = chosen.every_s,
           start_at = chosen.start_at, end_at = chosen.end_at,
           declared_at = clock_timestamp(), last_error = NULL,
           recorded_since = CASE WHEN c.every_s IS NOT DISTINCT FROM chosen.every_s
                                 THEN c.recorded_since ELSE clock_timestamp() END,
           next_fire_at = awa.unless_after(
               CASE WHEN (c.cron_expr, c.every_s, c.timezone, c.start_at) IS NOT DISTINCT FROM
                         (chosen.cron_expr, chosen.every_s, chosen.timezone, chosen.start_at)
                     AND (c.retired_at IS NULL OR c.options -> 'kind' = chosen.options -> 'kind')
                    THEN coalesce(c.next_fire_at, p_next) ELSE p_next END, chosen.end_at)
     WHERE c.name = p_name;
    RETURN true;
END $$;

-- Deletes a dynamic schedule, or a retired one with its declarations. Returns whether it did.
-- index: cron_jobs and cron_declarations primary keys
-- params: name; actor and reason (null: the settings of the transaction)
CREATE OR REPLACE FUNCTION awa.remove_schedule(p_name text, p_actor text, p_reason text)
RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    removed awa.cron_jobs;
    job jsonb := awa.readable_args(nullif(current_setting('awa.removed_job', true), '')::json);
BEGIN
    PERFORM awa.require_read_committed();
    -- A worker that is starting has the lock until its declaration is stored.
    PERFORM FROM awa.cron_jobs c WHERE c.name = p_name FOR UPDATE;
    DELETE FROM awa.cron_jobs c
     WHERE c.name = p_name AND (c.app = '' OR c.retired_at IS NOT NULL
           AND NOT EXISTS (SELECT FROM awa.live_schedules() l WHERE l.name = p_name))
    RETURNING c.* INTO removed;
    IF NOT FOUND THEN RETURN false; END IF;
    DELETE FROM awa.cron_declarations d WHERE d.name = p_name;
    -- The job may have personal data. Only the console records it, because other callers get it
    -- back. It is left out if an erasure has reported the schedule, or may have.
    IF job IS NOT NULL AND EXISTS (
           SELECT FROM awa.batch_operations o, LATERAL (SELECT o.remains -> 'schedule') r(found)
            WHERE r.found -> 'names' ?| ARRAY[p_name, '(erased)']
               OR (r.found ->> 'count')::int > jsonb_array_length(r.found -> 'names')) THEN
        job := NULL;
    END IF;
    PERFORM awa.add_event(
        'schedule.removed', p_name, ARRAY[coalesce(removed.options ->> 'queue', 'default')],
        awa.only_keys(to_jsonb(removed),
                      '{app,cron_expr,every_s,timezone,missed,jitter_s,start_at,end_at}')
        || '{"queue": "default"}'
        || awa.only_keys(removed.options, '{kind,queue,priority,max_attempts}')
        || CASE WHEN job IS NULL THEN '{}' ELSE jsonb_build_object('job', job) END,
        p_actor, p_reason);
    RETURN true;
END $$;
