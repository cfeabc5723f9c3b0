-- Returns the current time, and the timing fields of a schedule (null if it doesn't exist).
-- index: cron_jobs primary key
CREATE OR REPLACE FUNCTION awa.schedule_times(p_name text)
RETURNS TABLE (now timestamptz, app text, cron_expr text, every_s int, timezone text, missed text,
               next_fire_at timestamptz, declared_at timestamptz, is_paused boolean,
               has_scope boolean)
LANGUAGE sql VOLATILE SECURITY DEFINER AS $$
    SELECT clock_timestamp(), c.app, c.cron_expr, c.every_s, c.timezone, c.missed, c.next_fire_at,
           c.declared_at, c.paused_at IS NOT NULL,
           coalesce(awa.scope_of(c.options -> 'metadata') <> '{}', false)
      FROM (SELECT) one LEFT JOIN awa.cron_jobs c ON c.name = p_name;
$$;

-- Returns a schedule as JSON text, which all drivers read alike. Null if there is none.
-- index: cron_jobs primary key; one look-up of a job
CREATE OR REPLACE FUNCTION awa.schedule_json(p_name text, p_with_job boolean) RETURNS text
LANGUAGE plpgsql VOLATILE SET timezone = 'UTC' AS $$
BEGIN
    RETURN (SELECT to_json(s)::text FROM (
        SELECT c.name, c.app, c.cron_expr, c.every_s, c.timezone, c.missed, c.jitter_s, c.offset_s,
               c.start_at, c.end_at, CASE WHEN p_with_job THEN c.args END AS args,
               CASE WHEN p_with_job THEN c.options ELSE '{}' END AS options, 1 AS versions,
               c.next_fire_at, c.last_tick_at, c.fired_at, c.fired_count, c.skipped_count,
               c.last_job_id, (SELECT f.state FROM awa.find_job(c.last_job_id) f
                                WHERE c.last_job_id IS NOT NULL) AS last_job_state,
               c.last_error, c.paused_at, c.paused_by, c.retired_at, c.declared_at, c.created_at,
               coalesce(c.recorded_since, c.created_at) AS recorded_since, clock_timestamp() AS now
          FROM awa.cron_jobs c WHERE c.name = p_name) s);
END $$;

-- Creates or replaces a dynamic schedule, and returns it as awa.schedule_json.
-- Returns null, and changes nothing, if the caller has to read awa.schedule_times again.
-- moves: nothing -> available
-- index: cron_jobs primary key
-- params: the columns; the first tick from now on; next_fire_at and declared_at as the caller read
--         them; the ticks of the stored times that were due then (null: not computed); bounds
-- If the times change, the due ticks are enqueued here, because nobody could compute them later.
-- A new end alone keeps the next tick. A call without a scope, such as an operator's, keeps the
-- stored scope, and one with another scope is refused.
CREATE OR REPLACE FUNCTION awa.set_schedule(
    p_name text, p_cron_expr text, p_every_s int, p_timezone text, p_missed text, p_jitter_s int,
    p_args text, p_options text, p_next timestamptz, p_seen_next timestamptz,
    p_seen_declared timestamptz, p_due timestamptz[], p_start timestamptz DEFAULT NULL,
    p_end timestamptz DEFAULT NULL) RETURNS text
LANGUAGE plpgsql VOLATILE SECURITY DEFINER AS $$
DECLARE
    own_offset_s constant int := ('x' || left(encode(sha256(convert_to(p_name, 'UTF8')), 'hex'), 7)
                                 )::bit(28)::int % greatest(p_jitter_s, 1);
    new_options jsonb := p_options;
    stored awa.cron_jobs;
    has_new_times boolean;
BEGIN
    PERFORM awa.require_read_committed();
    PERFORM awa.check_job(jsonb_populate_record(awa.default_options(), p_options::jsonb));
    INSERT INTO awa.cron_jobs (name, app, cron_expr, every_s, timezone, missed, jitter_s, offset_s,
                               args, options, next_fire_at, start_at, end_at)
    VALUES (p_name, '', p_cron_expr, p_every_s, p_timezone, p_missed, p_jitter_s, own_offset_s,
            p_args::json, p_options::jsonb, p_next, p_start, p_end)
    ON CONFLICT (name) DO NOTHING;
    SELECT * INTO stored FROM awa.cron_jobs c WHERE c.name = p_name AND c.app = '' FOR UPDATE;
    IF NOT FOUND THEN RETURN NULL; END IF;
    has_new_times := (stored.cron_expr, stored.every_s, stored.timezone, stored.start_at)
                     IS DISTINCT FROM (p_cron_expr, p_every_s, p_timezone, p_start);
    IF has_new_times AND (p_due IS NULL OR (stored.next_fire_at, stored.declared_at)
                                           IS DISTINCT FROM (p_seen_next, p_seen_declared)) THEN
        RETURN NULL;
    END IF;
    IF EXISTS (SELECT FROM jsonb_each(awa.scope_of(new_options -> 'metadata')) given
                WHERE given.value <> awa.scope_of(stored.options -> 'metadata') -> given.key) THEN
        RAISE EXCEPTION 'the schedule % belongs to another scope, such as another tenant',
            quote_literal(p_name) USING ERRCODE = 'object_in_use',
            HINT = 'give each tenant''s schedule a name of its own, or remove this one first';
    ELSIF awa.scope_of(new_options -> 'metadata') IS NULL
       AND awa.scope_of(stored.options -> 'metadata') IS NOT NULL THEN
        new_options['metadata'] := coalesce(new_options -> 'metadata', '{}') || awa.only_keys(
            stored.options -> 'metadata', '{_awa_context,_awa_scope}');
    END IF;
    UPDATE awa.cron_jobs c
       SET cron_expr = p_cron_expr, every_s = p_every_s, timezone = p_timezone, missed = p_missed,
           jitter_s = p_jitter_s, offset_s = own_offset_s, args = p_args::json,
           options = new_options, declared_at = clock_timestamp(), last_error = NULL,
           retired_at = NULL,  -- early releases stored the pause in a fleet as a retirement
           start_at = p_start, end_at = p_end,
           recorded_since = CASE WHEN has_new_times THEN clock_timestamp()
                                 ELSE c.recorded_since END,
           next_fire_at = CASE WHEN has_new_times THEN p_next
                               ELSE awa.unless_after(coalesce(c.next_fire_at, p_next), p_end) END
     WHERE c.name = p_name
       AND (has_new_times OR c.last_error IS NOT NULL
            OR (c.missed, c.jitter_s, c.args::text, c.options, c.end_at)
               IS DISTINCT FROM (p_missed, p_jitter_s, p_args, new_options, p_end));
    p_due := ARRAY(SELECT DISTINCT coalesce(awa.unless_after(t, stored.end_at), stored.next_fire_at)
                     FROM unnest(p_due) t ORDER BY 1);
    IF has_new_times AND p_due <> '{}' AND stored.paused_at IS NULL THEN
        PERFORM awa.enqueue_ticks(ARRAY[p_name], ARRAY[p_next],
                                  array_fill(p_name, ARRAY[cardinality(p_due)]), p_due);
    END IF;
    RETURN awa.schedule_json(p_name, true);
END $$;

-- Deletes a dynamic schedule, and returns it as awa.schedule_json, or null.
-- index: cron_jobs primary key
-- A producer can't read jobs, so it doesn't get the job of the schedule either.
CREATE OR REPLACE FUNCTION awa.unset_schedule(p_name text, p_reason text) RETURNS text
LANGUAGE plpgsql VOLATILE SECURITY DEFINER AS $$
DECLARE
    caller constant text := coalesce(nullif(current_setting('role'), 'none'), session_user);
    removed text;
BEGIN
    PERFORM FROM awa.cron_jobs c WHERE c.name = p_name AND c.app = '' FOR UPDATE;
    IF NOT FOUND THEN RETURN NULL; END IF;
    removed := awa.schedule_json(p_name, has_table_privilege(caller, 'awa.cron_jobs', 'SELECT'));
    PERFORM awa.remove_schedule(p_name, NULL, p_reason);
    RETURN removed;
END $$;

-- Calls awa.enqueue_ticks for many schedules, and returns the number of jobs.
-- moves: nothing -> available
-- bound: waits only briefly for a unique key, because the other schedules wait meanwhile
CREATE OR REPLACE FUNCTION awa.fire_schedules(
    p_names text[], p_nexts timestamptz[], p_tick_names text[], p_ticks timestamptz[]) RETURNS int
LANGUAGE sql VOLATILE SET lock_timeout = '50ms' AS $$
    SELECT cardinality(awa.enqueue_ticks(p_names, p_nexts, p_tick_names, p_ticks));
$$;

-- Returns the time since which an action can apply to a schedule: its creation, or its pause.
CREATE OR REPLACE FUNCTION awa.schedule_arrival(c awa.cron_jobs, p_action text) RETURNS timestamptz
LANGUAGE sql IMMUTABLE
    RETURN CASE p_action WHEN 'resume' THEN (c).paused_at ELSE (c).created_at END;

-- Returns a number whose sum identifies a set of schedules.
CREATE OR REPLACE FUNCTION awa.schedule_checksum(p_name text) RETURNS bigint
LANGUAGE sql IMMUTABLE
    RETURN hashtextextended(p_name, 0);

-- Returns what an action does to a schedule: changed, unchanged, declared if only its code can do
-- that, paused_earlier than paused_since, or not_previewed if it has arrived after last_at. Null
-- unless it has this kind and this text in its name (null: any).
CREATE OR REPLACE FUNCTION awa.schedule_outcome(
    c awa.cron_jobs, p_action text, p_kind text, p_search text, p_to_kind text, p_to_queue text,
    p_paused_since timestamptz DEFAULT NULL, p_last_at timestamptz DEFAULT NULL)
RETURNS text LANGUAGE sql STABLE
    RETURN CASE
        WHEN (c).retired_at IS NOT NULL OR (c).options ->> 'kind' <> p_kind
          OR strpos(lower((c).name), lower(p_search)) = 0 THEN NULL
        WHEN p_action = 'pause' AND (c).paused_at IS NOT NULL
          OR p_action = 'resume' AND (c).paused_at IS NULL
          OR p_action = 'change' AND ((c).options ->> 'kind' <> p_to_kind OR coalesce(
                 (c).options ->> 'queue', 'default') <> p_to_queue) IS NOT TRUE THEN 'unchanged'
        WHEN p_action IN ('change', 'remove') AND (c).app <> '' THEN 'declared'
        WHEN (c).paused_at < p_paused_since THEN 'paused_earlier'
        WHEN awa.schedule_arrival(c, p_action) > p_last_at THEN 'not_previewed'
        ELSE 'changed' END;

-- Returns a text that is the same for schedules with the same ticks, apart from their end.
CREATE OR REPLACE FUNCTION awa.times_key(p_schedule awa.cron_jobs) RETURNS text
LANGUAGE sql STABLE
    RETURN concat_ws('|', (p_schedule).cron_expr, (p_schedule).every_s, (p_schedule).timezone,
                     extract(epoch FROM (p_schedule).start_at));

-- Pauses, resumes, removes or changes the selected schedules, records one event, and returns their
-- number. If they don't have the checksum of their preview, it changes none and returns null.
-- index: seq scan of cron_jobs
-- bound: the selected schedules; waits up to 10 s for each one that a transaction is changing
-- params: the parameters of awa.schedule_outcome; to resume, a JSON object with the next tick of
--         each awa.times_key; actor and reason (null: the settings of the transaction)
-- The leader skips the locked schedules until the commit, and runs the others meanwhile.
CREATE OR REPLACE FUNCTION awa.change_schedules(
    p_action text, p_kind text, p_search text, p_to_kind text, p_to_queue text, p_nexts text,
    p_actor text, p_reason text, p_paused_since timestamptz DEFAULT NULL,
    p_last_at timestamptz DEFAULT NULL, p_checksum numeric DEFAULT NULL) RETURNS bigint
LANGUAGE plpgsql VOLATILE SET lock_timeout = '10s' SET plan_cache_mode = force_custom_plan AS $$
DECLARE
    nexts constant jsonb := p_nexts;
    actor constant text := coalesce(p_actor, awa.actor());
    targets constant jsonb := jsonb_strip_nulls(
        jsonb_build_object('kind', p_to_kind, 'queue', p_to_queue));
    names text[];
    queues text[];
    checksum numeric;
    changed bigint;
BEGIN
    PERFORM awa.require_read_committed();
    -- In the order of their names, so that two such changes can't deadlock.
    SELECT array_agg(l.name), array_agg(DISTINCT l.queue), sum(awa.schedule_checksum(l.name))
      INTO names, queues, checksum
      FROM (SELECT c.name, coalesce(c.options ->> 'queue', 'default') AS queue FROM awa.cron_jobs c
             WHERE awa.schedule_outcome(c, p_action, p_kind, p_search, p_to_kind, p_to_queue,
                                        p_paused_since, p_last_at) = 'changed'
             ORDER BY c.name FOR UPDATE) l;
    IF checksum <> p_checksum THEN RETURN NULL; END IF;
    PERFORM set_config('awa.many_schedules', 'on', true);
    CASE p_action
    WHEN 'pause' THEN
        UPDATE awa.cron_jobs c SET paused_at = statement_timestamp(), paused_by = actor
         WHERE c.name = ANY (names);
    WHEN 'resume' THEN  -- one whose times have changed since the caller read them stays paused
        UPDATE awa.cron_jobs c
           SET paused_at = NULL, paused_by = NULL,
               next_fire_at = awa.unless_after((nexts ->> awa.times_key(c))::timestamptz, c.end_at)
         WHERE c.name = ANY (names) AND nexts ? awa.times_key(c);
    WHEN 'change' THEN
        UPDATE awa.cron_jobs c SET options = c.options || targets WHERE c.name = ANY (names);
    WHEN 'remove' THEN
        DELETE FROM awa.cron_jobs c WHERE c.name = ANY (names);
    END CASE;
    GET DIAGNOSTICS changed = ROW_COUNT;
    PERFORM set_config('awa.many_schedules', '', true);
    -- The search is the subject, because an erasure looks there for names of schedules.
    PERFORM awa.add_event('schedule.many_' || p_action || 'd', coalesce(p_search, ''),
                          array_remove(queues || p_to_queue, NULL),
                          jsonb_build_object('schedules', changed, 'kind', p_kind, 'to', targets),
                          p_actor, p_reason)
      WHERE changed > 0;
    RETURN changed;
END $$;
