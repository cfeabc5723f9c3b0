-- name: ahead
-- Returns schedules that ran or were declared in the future, because the clock was set back since.
-- index: cron_jobs_latest
-- bound: max_rows
-- params: now (null: the clock), max_rows
SELECT c.name, c.app, c.cron_expr, c.every_s, c.timezone, c.next_fire_at, c.start_at, c.end_at,
       coalesce(%(now)s::timestamptz, clock_timestamp()) AS now
  FROM awa.cron_jobs c
 WHERE c.paused_at IS NULL AND c.retired_at IS NULL
   AND greatest(c.last_tick_at, c.declared_at)
       > coalesce(%(now)s::timestamptz, statement_timestamp()) + interval '1 minute'
   AND c.next_fire_at > coalesce(%(now)s::timestamptz, statement_timestamp()) + interval '1 minute'
 ORDER BY greatest(c.last_tick_at, c.declared_at) DESC LIMIT %(max_rows)s FOR UPDATE SKIP LOCKED


-- name: due
-- Returns declared schedules that are due.
-- index: cron_jobs_declared
-- bound: max_rows
-- params: now (null: the clock), max_rows
SELECT c.name, c.app, c.cron_expr, c.every_s, c.timezone, c.missed, c.next_fire_at, c.start_at,
       c.end_at, coalesce(%(now)s::timestamptz, clock_timestamp()) AS now
  FROM awa.cron_jobs c
 WHERE c.app <> '' AND c.paused_at IS NULL AND c.retired_at IS NULL
   AND c.next_fire_at <= coalesce(%(now)s::timestamptz, now())
 ORDER BY c.next_fire_at LIMIT %(max_rows)s


-- name: due_dynamic
-- Locks and returns dynamic schedules that are due, except the schedules of an open transaction.
-- index: cron_jobs_due
-- bound: max_rows
-- params: now (null: the clock), max_rows
-- The clock of each schedule is behind by its offset.
SELECT c.name, c.app, c.cron_expr, c.every_s, c.timezone, c.missed, c.next_fire_at, c.start_at,
       c.end_at, coalesce(%(now)s::timestamptz, now()) - c.offset_s * interval '1 second' AS now
  FROM awa.cron_jobs c
 WHERE c.app = '' AND c.paused_at IS NULL AND c.retired_at IS NULL
   AND c.due_at <= coalesce(%(now)s::timestamptz, now())
 ORDER BY c.due_at LIMIT %(max_rows)s FOR UPDATE SKIP LOCKED


-- name: fail
-- Records why a schedule can't run, and sets its next tick.
-- params: name, seen, next, error
UPDATE awa.cron_jobs c SET last_error = %(error)s, next_fire_at = %(next)s WHERE c.name = %(name)s
    AND c.next_fire_at = %(seen)s


-- name: follow_clock
-- Corrects the next tick of a schedule. A dynamic schedule then no longer counts as ahead, which
-- makes room for others in the next batch.
-- params: name, seen, next, now
UPDATE awa.cron_jobs c
   SET next_fire_at = %(next)s,
       declared_at = CASE WHEN c.app = '' THEN least(c.declared_at, %(now)s) ELSE c.declared_at END,
       last_tick_at = CASE WHEN c.app <> '' OR c.last_tick_at <= %(now)s THEN c.last_tick_at END
 WHERE c.name = %(name)s AND c.next_fire_at = %(seen)s


-- name: forget_declarations
-- Deletes old declarations that no runtime lists.
-- index: seq scan of cron_declarations and runtimes, small tables
-- bound: max_rows
-- params: keep_s, max_rows
-- Ended runtimes count too, because a worker that was declared dead may register again.
DELETE FROM awa.cron_declarations unused
 WHERE (unused.name, unused.app, unused.version) IN (
       SELECT d.name, d.app, d.version FROM awa.cron_declarations d
        WHERE d.last_declared_at < now() - make_interval(secs => %(keep_s)s)
          AND (d.app, rtrim(d.name || E'\t' || d.version, E'\t')) NOT IN (
              SELECT p.app, unnest(p.schedules)
                FROM (SELECT DISTINCT r.app, r.schedules FROM awa.runtimes r
                       WHERE r.app IS NOT NULL) p)
        LIMIT %(max_rows)s FOR UPDATE SKIP LOCKED)


-- name: has_times
-- Returns whether a schedule has this expression, or has recently been declared with it.
-- index: cron_jobs and cron_declarations primary keys
-- params: name, own_name (see awa.declare_schedule), cron_expr
SELECT EXISTS (SELECT FROM (SELECT c.name, c.cron_expr FROM awa.cron_jobs c
                            UNION ALL SELECT d.name, d.cron_expr FROM awa.cron_declarations d) s
                WHERE s.name IN (%(name)s, %(own_name)s) AND s.cron_expr = %(cron_expr)s)


-- name: list
-- Returns a page of schedules by name, with the state of their last job.
-- index: cron_jobs primary key; one look-up per job
-- bound: max_rows
-- params: name (null: all), after (null: from the first), retired (also those that no program
--         declares any more), search (part of the name, null: any), kind (null: any), max_rows
SELECT c.name, c.app, c.cron_expr, c.every_s, c.timezone, c.missed, c.args, c.options,
       c.jitter_s, c.offset_s, c.start_at, c.end_at,
       coalesce(d.versions, 1) AS versions, c.next_fire_at, c.last_tick_at, c.fired_at,
       c.fired_count, c.skipped_count, c.last_job_id, j.state AS last_job_state,
       c.last_error, c.paused_at, c.paused_by, c.retired_at, c.declared_at, c.created_at,
       coalesce(c.recorded_since, c.created_at) AS recorded_since, clock_timestamp() AS now
  FROM awa.cron_jobs c
  LEFT JOIN awa.disputed_schedules() d ON d.name = c.name
  LEFT JOIN LATERAL (SELECT f.state FROM awa.find_job(c.last_job_id) f) j ON true
 WHERE (%(name)s::text IS NULL OR c.name = %(name)s)
   AND (%(after)s::text IS NULL OR c.name > %(after)s)
   AND (%(search)s::text IS NULL OR strpos(lower(c.name), lower(%(search)s)) > 0)
   AND (%(kind)s::text IS NULL OR c.options ->> 'kind' = %(kind)s)
   AND (%(retired)s OR c.retired_at IS NULL)
 ORDER BY c.name LIMIT %(max_rows)s


-- name: outdated
-- Returns the declarations that should be in force and aren't, or whose schedule is retired.
-- index: cron_jobs_declared; seq scan of cron_declarations and runtimes, small tables
-- bound: max_rows
-- params: max_rows
-- Among the versions of live workers, the version that appeared last wins.
WITH live AS MATERIALIZED (SELECT * FROM awa.live_schedules())
SELECT w.*, c.version AS seen, clock_timestamp() AS now
  FROM (SELECT DISTINCT ON (d.name) d.name, d.app, d.version, d.cron_expr, d.every_s, d.timezone,
               d.start_at, d.end_at
          FROM awa.cron_declarations d JOIN live USING (name, app, version)
         ORDER BY d.name, d.first_declared_at DESC) w
  JOIN awa.cron_jobs c ON c.name = w.name AND c.app <> ''
 WHERE (c.app, c.version) <> (w.app, w.version) OR c.retired_at IS NOT NULL
 ORDER BY w.name LIMIT %(max_rows)s


-- name: pause
-- Pauses a schedule. Returns no row if it is paused already.
-- params: name, paused_by
UPDATE awa.cron_jobs c
   SET paused_at = clock_timestamp(), paused_by = coalesce(%(paused_by)s, session_user)
 WHERE c.name = %(name)s AND c.paused_at IS NULL
RETURNING c.name


-- name: record_job_on_removal
-- Sets the job that awa.remove_schedule records in this transaction.
-- params: job
SELECT set_config('awa.removed_job', %(job)s, true) <> ''


-- name: lock_pause
-- Returns the pause of a schedule, which then can't change until the transaction ends.
-- params: name
SELECT c.paused_at, c.paused_by FROM awa.cron_jobs c WHERE c.name = %(name)s FOR NO KEY UPDATE


-- name: resume
-- Resumes a schedule with its next tick. Missed ticks are skipped.
-- params: name, next_fire_at: the first tick from now on
UPDATE awa.cron_jobs c
   SET paused_at = NULL, paused_by = NULL,
       next_fire_at = CASE WHEN c.paused_at IS NULL THEN c.next_fire_at
                           ELSE awa.unless_after(%(next_fire_at)s, c.end_at) END
 WHERE c.name = %(name)s
RETURNING c.name


-- name: foreign_namesake
-- Returns a schedule of a starting worker that an unrelated live worker of the same app declares
-- too. Workers are unrelated if they have no kind and no queue in common.
-- index: cron_declarations primary key; seq scan of runtimes, a small table
-- params: the starting worker's app, entries (see awa.live_schedules), kinds, queues and runtime
--         (null: it hasn't registered yet); stale_s
-- The kind of the schedule counts as the worker's, even if the worker lacks its task. Without a
-- leader, the row of a crashed worker stays alive, so only a recent heartbeat counts.
SELECT own.name, other.host, other.pid, theirs.options ->> 'kind' AS kind
  FROM awa.cron_declarations own
  JOIN awa.cron_declarations theirs USING (name, app)
  JOIN awa.runtimes other
    ON other.app = own.app AND theirs.name || E'\t' || theirs.version = ANY (other.schedules)
 WHERE own.app = %(app)s AND own.name || E'\t' || own.version = ANY (%(entries)s::text[])
   AND own.version <> theirs.version
   AND other.state = 'alive' AND NOT other.stopping
   AND other.heartbeat_at > now() - make_interval(secs => %(stale_s)s)
   AND other.started_at < coalesce(
       (SELECT r.started_at FROM awa.runtimes r WHERE r.id = %(runtime)s::uuid), 'infinity')
   AND other.kinds IS NOT NULL
   AND NOT (other.kinds || (theirs.options ->> 'kind'))
           && (%(kinds)s::text[] || (own.options ->> 'kind'))
   AND NOT other.queues ?| %(queues)s::text[]
 ORDER BY own.name LIMIT 1


-- name: retire
-- Retires schedules that no program declares any more, and restores those that one declares again.
-- index: cron_jobs_declared; seq scan of runtimes, a small table
-- params: now (null: the clock)
-- While no program of the app runs, its schedules stay, so that outages and deployments retire
-- nothing.
WITH live AS MATERIALIZED (
    SELECT DISTINCT l.name FROM awa.live_schedules() l
), changed AS (
    SELECT c.name FROM awa.cron_jobs c
     WHERE c.app <> ''
       AND CASE WHEN c.name IN (SELECT * FROM live) THEN c.retired_at IS NOT NULL
                WHEN c.retired_at IS NOT NULL THEN false
                ELSE c.app IN (SELECT r.app FROM awa.runtimes r
                                WHERE r.state = 'alive' AND r.schedules IS NOT NULL) END
       FOR UPDATE OF c SKIP LOCKED
)
UPDATE awa.cron_jobs c
   SET retired_at = CASE WHEN c.retired_at IS NULL
                         THEN coalesce(%(now)s::timestamptz, clock_timestamp()) END
  FROM changed WHERE changed.name = c.name
RETURNING c.name, c.retired_at
