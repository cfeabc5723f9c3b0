-- name: check_ticks
-- Copies the states of jobs to their ticks, which keep them after the jobs are deleted.
-- index: cron_ticks (check_at), partial; one look-up per job
-- bound: max_rows
-- params: now (null: the clock), max_rows
-- A failed or cancelled job is checked as long as it exists, because it may be retried.
WITH due AS MATERIALIZED (
    SELECT t.name, t.tick, t.job_id, coalesce(%(now)s::timestamptz, now()) AS now
      FROM awa.cron_ticks t WHERE t.check_at <= coalesce(%(now)s::timestamptz, now())
     ORDER BY t.check_at LIMIT %(max_rows)s FOR UPDATE SKIP LOCKED
)
UPDATE awa.cron_ticks t
   SET state = CASE WHEN j.state IS NULL THEN t.state
                    WHEN j.finalized_at IS NULL THEN 'enqueued' ELSE j.state END,
       check_at = CASE WHEN j.state <> 'completed'
                       THEN d.now + least(greatest((d.now - j.created_at) / 10, '5 s'), '5 min') END
  FROM due d LEFT JOIN LATERAL awa.find_job(d.job_id) j ON true
 WHERE t.name = d.name AND t.tick = d.tick
   AND t.check_at <= coalesce(%(now)s::timestamptz, now())  -- so that the join reads no old ticks


-- name: forget_dynamic_ticks
-- Deletes all but the last ticks of locked schedules. Each is pruned once every `keep` ticks.
-- index: cron_jobs and cron_ticks primary keys
-- params: names, keep
WITH crowded AS MATERIALIZED (
    SELECT c.name, k.tick FROM awa.cron_jobs c
     CROSS JOIN LATERAL (SELECT t.tick FROM awa.cron_ticks t WHERE t.name = c.name
                          ORDER BY t.tick DESC OFFSET %(keep)s LIMIT 1) k
     WHERE c.name = ANY (%(names)s::text[]) AND c.fired_count + c.skipped_count > %(keep)s
       AND mod(c.fired_count + c.skipped_count + hashtext(c.name), %(keep)s) = 0
), updated_schedule AS (
    UPDATE awa.cron_jobs c
       SET recorded_since = greatest(c.recorded_since, k.tick + interval '1 second')
      FROM crowded k WHERE c.name = k.name
)
DELETE FROM awa.cron_ticks t USING crowded k
 WHERE t.name = k.name AND t.tick <= k.tick AND t.state <> 'queued'


-- name: forget_ticks
-- Deletes the oldest ticks of a schedule, and notes that its records begin after them.
-- index: cron_ticks primary key; seq scan of cron_jobs
-- bound: reads `keep` ticks of each schedule that has had more; deletes max_rows of one schedule
-- params: keep, max_rows
WITH crowded AS MATERIALIZED (
    SELECT c.name, k.tick FROM awa.cron_jobs c
     CROSS JOIN LATERAL (SELECT t.tick FROM awa.cron_ticks t WHERE t.name = c.name
                          ORDER BY t.tick DESC OFFSET %(keep)s LIMIT 1) k
     WHERE c.fired_count + c.skipped_count > %(keep)s
       AND NOT EXISTS (SELECT FROM awa.cron_ticks q WHERE q.name = c.name AND q.state = 'queued')
     LIMIT 1 FOR UPDATE OF c SKIP LOCKED
), updated_schedule AS (
    UPDATE awa.cron_jobs c
       SET recorded_since = greatest(c.recorded_since, k.tick + interval '1 second')
      FROM crowded k WHERE c.name = k.name
)
DELETE FROM awa.cron_ticks t
 USING crowded k CROSS JOIN LATERAL (
       SELECT o.tick FROM awa.cron_ticks o
        WHERE o.name = k.name AND o.tick <= k.tick AND o.state <> 'queued'
        ORDER BY o.tick LIMIT %(max_rows)s) oldest
 WHERE t.name = k.name AND t.tick = oldest.tick


-- name: lock
-- Locks a schedule, so that it neither runs nor changes until the transaction ends.
-- params: name
SELECT c.name FROM awa.cron_jobs c WHERE c.name = %(name)s FOR UPDATE


-- name: queue_ticks
-- Records missed ticks for awa.enqueue_backfilled, and adds the backfill to the timeline.
-- params: name, ticks (ascending), queue
WITH queued AS (
    INSERT INTO awa.cron_ticks (name, tick, state, backfilled_at)
    SELECT %(name)s, t, 'queued', clock_timestamp() FROM unnest(%(ticks)b::timestamptz[]) t
    ON CONFLICT DO NOTHING
    RETURNING tick
)
SELECT awa.add_event('schedule.backfilled', %(name)s, ARRAY[%(queue)s::text],
                     jsonb_build_object('ticks', count(*), 'first', min(tick), 'last', max(tick)),
                     NULL, NULL)
  FROM queued HAVING count(*) > 0


-- name: recorded_ticks
-- Returns the times of the recorded ticks of a schedule within a range.
-- index: cron_ticks primary key
-- bound: the ticks that a schedule keeps
-- params: name, since, until
SELECT t.tick, t.state FROM awa.cron_ticks t
 WHERE t.name = %(name)s AND t.tick BETWEEN %(since)s AND %(until)s


-- name: ticks
-- Returns the last recorded ticks of a schedule, with the state of their jobs if these still exist.
-- index: cron_ticks primary key; one look-up per job
-- bound: max_rows
-- params: name, before, max_rows
SELECT t.tick, t.state, t.job_id, j.state AS job_state, t.backfilled_at
  FROM (SELECT * FROM awa.cron_ticks k WHERE k.name = %(name)s AND k.tick < %(before)s
         ORDER BY k.tick DESC LIMIT %(max_rows)s) t
  LEFT JOIN LATERAL awa.find_job(t.job_id) j ON true


-- name: unqueue_ticks
-- Turns the queued ticks of a schedule into missed ones again.
-- params: name
DELETE FROM awa.cron_ticks t WHERE t.name = %(name)s AND t.state = 'queued'


-- name: with_queued_ticks
-- Returns the schedules with queued ticks that may be enqueued.
-- index: cron_ticks (name, tick) of queued ticks; cron_jobs primary key
-- bound: max_rows
-- params: max_rows
SELECT c.name FROM awa.cron_jobs c
 WHERE c.retired_at IS NULL
   AND EXISTS (SELECT FROM awa.cron_ticks t WHERE t.name = c.name AND t.state = 'queued'
                  AND (c.paused_at > t.backfilled_at) IS NOT TRUE)
 ORDER BY random() LIMIT %(max_rows)s
