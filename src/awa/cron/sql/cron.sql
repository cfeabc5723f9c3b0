-- Enqueues a job for each given tick of a schedule, and advances the schedule. Returns the job ids.
-- moves: nothing -> available
-- index: cron_jobs and cron_ticks primary keys
-- bound: the ticks; waits up to 1 s for a transaction that is taking the same unique key
-- params: name; the next tick as the caller read it; the ticks to enqueue, oldest first; the tick
--         after them (null: none)
-- Does nothing if the schedule was advanced, paused or retired since the caller read it, so several
-- leaders enqueue each tick only once. If another job holds the unique key, the tick adds no job.
-- With on_conflict = replace, it updates that job instead. Backfilled ticks are left out.
CREATE OR REPLACE FUNCTION awa.fire_cron(p_name text, p_seen timestamptz, p_ticks timestamptz[],
                                         p_next timestamptz) RETURNS bigint[]
LANGUAGE plpgsql VOLATILE SET lock_timeout = '1s' AS $$
DECLARE
    schedule awa.cron_jobs;
BEGIN
    PERFORM awa.require_read_committed();
    SELECT * INTO schedule FROM awa.cron_jobs c
     WHERE c.name = p_name AND c.next_fire_at = p_seen AND c.paused_at IS NULL
       AND c.retired_at IS NULL FOR UPDATE;
    IF NOT FOUND THEN RETURN '{}'; END IF;
    PERFORM awa.pause_point('cron.after_lock');
    -- A deploy may have moved the end since the caller read it. The tick that was due then stands
    -- for those after the end.
    p_ticks := ARRAY(SELECT DISTINCT tick
                       FROM unnest(p_ticks) given,
                            coalesce(awa.unless_after(given, schedule.end_at), p_seen) tick
                      WHERE tick <= coalesce(schedule.end_at, 'infinity') ORDER BY tick);
    RETURN awa.enqueue_ticks(ARRAY[p_name], ARRAY[awa.unless_after(p_next, schedule.end_at)],
                             array_fill(p_name, ARRAY[cardinality(p_ticks)]), p_ticks);
END $$;

-- Returns a tick, or null if it is after the end of its schedule.
CREATE OR REPLACE FUNCTION awa.unless_after(p_tick timestamptz, p_end timestamptz)
RETURNS timestamptz LANGUAGE sql IMMUTABLE
    RETURN CASE WHEN p_tick > p_end THEN NULL ELSE p_tick END;

-- Returns the options of the job of a tick (null: triggered by hand).
CREATE OR REPLACE FUNCTION awa.tick_options(p_options jsonb, p_name text, p_tick timestamptz)
RETURNS jsonb LANGUAGE sql STABLE
    RETURN p_options || jsonb_build_object(
        'metadata', coalesce(p_options -> 'metadata', '{}') || jsonb_build_object(
            '_awa_cron', jsonb_build_object('name', p_name, 'tick', p_tick)));

-- Enqueues jobs as awa.enqueue_many does, but a job that conflicts doesn't keep the others out.
-- moves: nothing -> available
-- index: the indexes of awa.enqueue_many
-- bound: the given rows. Each round answers for all of them, or else for their conflicts.
CREATE OR REPLACE FUNCTION awa.enqueue_past_conflicts(p_args json[], p_options jsonb[])
RETURNS TABLE (ord int, job_id bigint, outcome text)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    answered int[] := '{}';
BEGIN
    WHILE cardinality(answered) < cardinality(p_args) LOOP
        FOR ord, job_id, outcome IN
            SELECT rest.places[enqueued.ord], enqueued.job_id, enqueued.outcome
              FROM (SELECT array_agg(job.place ORDER BY job.place) AS places,
                           array_agg(job.args ORDER BY job.place) AS args,
                           jsonb_agg(job.options ORDER BY job.place) AS options
                      FROM unnest(p_args, p_options) WITH ORDINALITY job(args, options, place)
                     WHERE job.place <> ALL (answered)) rest,
                   awa.enqueue_many(rest.args, rest.options) enqueued
        LOOP
            answered := answered || ord;
            RETURN NEXT;
        END LOOP;
    END LOOP;
END $$;

-- Enqueues and records ticks of schedules that the caller has locked, and advances the schedules.
-- Returns the job ids.
-- moves: nothing -> available
-- index: cron_jobs and cron_ticks primary keys
-- params: the schedules and their next ticks; the schedule and the time of each tick, oldest first
CREATE OR REPLACE FUNCTION awa.enqueue_ticks(p_names text[], p_nexts timestamptz[],
                                             p_tick_names text[], p_ticks timestamptz[])
RETURNS bigint[] LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    ids bigint[];
BEGIN
    WITH due AS MATERIALIZED (
        SELECT row_number() OVER (ORDER BY u.place) AS ord, u.name, u.tick, c.args,
               -- Unlike a rejected duplicate, an ignored one always gets the id of its holder.
               CASE WHEN jsonb_typeof(c.options -> 'unique_opts') = 'object'
                     AND coalesce(c.options #>> '{unique_opts,on_conflict}', 'reject') = 'reject'
                    THEN jsonb_set(c.options, '{unique_opts,on_conflict}', '"ignore"')
                    ELSE c.options END AS options
          FROM unnest(p_tick_names, p_ticks) WITH ORDINALITY u(name, tick, place)
          JOIN awa.cron_jobs c ON c.name = u.name
         WHERE (SELECT true FROM awa.cron_ticks t WHERE t.name = u.name AND t.tick = u.tick
                   AND t.backfilled_at IS NOT NULL) IS NULL
    ), enqueued AS MATERIALIZED (
        SELECT e.ord, a.names[e.ord] AS name, a.ticks[e.ord] AS tick, e.job_id,
               e.outcome IN ('inserted', 'replaced') AS has_job
          FROM (SELECT array_agg(d.name ORDER BY d.ord), array_agg(d.tick ORDER BY d.ord),
                       array_agg(d.args ORDER BY d.ord),
                       array_agg(awa.tick_options(d.options, d.name, d.tick) ORDER BY d.ord)
                  FROM due d HAVING count(*) > 0) a(names, ticks, args, options),
               awa.enqueue_past_conflicts(a.args, a.options) e
    ), recorded AS (
        INSERT INTO awa.cron_ticks (name, tick, state, job_id, check_at)
        SELECT e.name, e.tick, CASE WHEN e.has_job THEN 'enqueued' ELSE 'skipped' END, e.job_id,
               CASE WHEN e.has_job THEN now() END
          FROM enqueued e
        -- A tick occurs again after the clock was set back.
        ON CONFLICT (name, tick) DO UPDATE
           SET state = excluded.state, job_id = excluded.job_id, check_at = excluded.check_at
    ), advanced AS (
        UPDATE awa.cron_jobs c
           SET next_fire_at = s.next, last_error = NULL,
               last_tick_at = coalesce(s.tick, c.last_tick_at),
               fired_at = CASE WHEN s.fired > 0 THEN clock_timestamp() ELSE c.fired_at END,
               last_job_id = coalesce(s.job_id, c.last_job_id),
               fired_count = c.fired_count + s.fired, skipped_count = c.skipped_count + s.skipped
          FROM (SELECT n.name, n.next, max(e.tick) AS tick,
                       max(e.job_id) FILTER (WHERE e.has_job) AS job_id,
                       count(*) FILTER (WHERE e.has_job) AS fired,
                       count(*) FILTER (WHERE NOT e.has_job) AS skipped
                  FROM unnest(p_names, p_nexts) n(name, next) LEFT JOIN enqueued e USING (name)
                 GROUP BY n.name, n.next) s
         WHERE c.name = s.name
    )
    SELECT ARRAY(SELECT e.job_id FROM enqueued e WHERE e.has_job ORDER BY e.ord) INTO ids;
    RETURN ids;
END $$;

-- Enqueues the job of a schedule. The job's metadata contains the name of the schedule and the tick
-- (null: triggered by hand). Returns the id and outcome, as awa.enqueue_many does.
-- moves: nothing -> available
-- index: the indexes of awa.enqueue_many
CREATE OR REPLACE FUNCTION awa.enqueue_scheduled(
    p_schedule awa.cron_jobs, p_tick timestamptz, OUT job_id bigint, OUT outcome text)
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    SELECT e.job_id, e.outcome INTO job_id, outcome
      FROM awa.enqueue_many(ARRAY[p_schedule.args], jsonb_build_array(
               awa.tick_options(p_schedule.options, p_schedule.name, p_tick))) e;
END $$;

-- Enqueues the job of a schedule now, even if the schedule is paused or retired. Its ticks don't
-- change. Returns the same as awa.enqueue_scheduled, or nulls for an unknown schedule.
-- moves: nothing -> available
-- index: cron_jobs primary key
-- bound: waits up to 5 s for a transaction that is taking the same unique key
CREATE OR REPLACE FUNCTION awa.trigger_cron(p_name text, OUT job_id bigint, OUT outcome text)
LANGUAGE plpgsql VOLATILE SET lock_timeout = '5s' AS $$
DECLARE
    schedule awa.cron_jobs;
BEGIN
    PERFORM awa.require_read_committed();
    SELECT * INTO schedule FROM awa.cron_jobs c WHERE c.name = p_name FOR UPDATE;
    IF NOT FOUND THEN RETURN; END IF;
    SELECT e.job_id, e.outcome INTO job_id, outcome FROM awa.enqueue_scheduled(schedule, NULL) e;
    PERFORM awa.add_event('schedule.triggered', p_name,
                          ARRAY[coalesce(schedule.options ->> 'queue', 'default')],
                          jsonb_build_object('job_id', job_id), NULL, NULL)
      WHERE outcome <> 'conflict';
    IF outcome IN ('inserted', 'replaced') THEN
        UPDATE awa.cron_jobs c
           SET fired_at = clock_timestamp(), fired_count = c.fired_count + 1,
               last_job_id = trigger_cron.job_id, last_error = NULL
         WHERE c.name = p_name;
    END IF;
END $$;
