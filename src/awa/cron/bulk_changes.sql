-- name: count_selected
-- Counts the selected schedules by what the change does to them, and by their kind and queue.
-- index: seq scan of cron_jobs
-- params: action, kind, search, to_kind, to_queue, paused_since, last_at
SELECT c.options ->> 'kind' AS kind, coalesce(c.options ->> 'queue', 'default') AS queue,
       awa.schedule_outcome(c, %(action)s, %(kind)s, %(search)s, %(to_kind)s, %(to_queue)s,
                            %(paused_since)s, %(last_at)s) AS outcome,
       count(*) AS schedules, max(awa.schedule_arrival(c, %(action)s)) AS last_at,
       sum(awa.schedule_checksum(c.name)) AS checksum
  FROM awa.cron_jobs c
 WHERE awa.schedule_outcome(c, %(action)s, %(kind)s, %(search)s, %(to_kind)s, %(to_queue)s)
       IS NOT NULL
 GROUP BY 1, 2, 3


-- name: sample_selected
-- Returns the first schedules that the change affects.
-- bound: max_rows
-- params: the parameters of count_selected, max_rows
SELECT c.name, c.options ->> 'kind' AS kind, coalesce(c.options ->> 'queue', 'default') AS queue
  FROM awa.cron_jobs c
 WHERE awa.schedule_outcome(c, %(action)s, %(kind)s, %(search)s, %(to_kind)s, %(to_queue)s,
                            %(paused_since)s, %(last_at)s) = 'changed'
 ORDER BY c.name LIMIT %(max_rows)s


-- name: selected_times
-- Returns the different times of the schedules that the change affects.
-- params: the parameters of count_selected
SELECT DISTINCT awa.times_key(c) AS key, c.cron_expr, c.every_s, c.timezone, c.start_at,
       NULL AS end_at, statement_timestamp() AS now
  FROM awa.cron_jobs c
 WHERE awa.schedule_outcome(c, %(action)s, %(kind)s, %(search)s, %(to_kind)s, %(to_queue)s,
                            %(paused_since)s, %(last_at)s) = 'changed'


-- name: selected_pauses
-- Groups the schedules that the change affects by who paused them and when, the latest pause first.
-- The largest pauses have a row each, and one more row sums up the others. With paused_since,
-- the first pause always has its own row.
-- index: seq scan of cron_jobs
-- params: the parameters of count_selected, max_pauses
WITH pauses AS (
    SELECT c.paused_by, c.paused_at, count(*) AS schedules, min(c.name) AS example,
           row_number() OVER (ORDER BY count(*) DESC, c.paused_at DESC) AS place,
           %(paused_since)s::timestamptz IS NOT NULL
               AND c.paused_at = min(c.paused_at) OVER () AS is_first
      FROM awa.cron_jobs c
     WHERE awa.schedule_outcome(c, %(action)s, %(kind)s, %(search)s, %(to_kind)s, %(to_queue)s,
                                %(paused_since)s, %(last_at)s) = 'changed'
     GROUP BY c.paused_by, c.paused_at
)
SELECT array_agg(DISTINCT coalesce(p.paused_by, 'somebody')) AS actors,
       min(p.paused_at) AS first_at, max(p.paused_at) AS last_at,
       sum(p.schedules)::bigint AS schedules, min(p.example) AS example
  FROM pauses p
 GROUP BY least(p.place, %(max_pauses)s + 1), p.is_first
 ORDER BY last_at DESC


-- name: change_selected
-- Carries out the change. Returns the result of awa.change_schedules, and the time of a pause.
-- params: the parameters of awa.change_schedules
SELECT awa.change_schedules(%(action)s, %(kind)s, %(search)s, %(to_kind)s, %(to_queue)s, %(nexts)s,
                            %(actor)s, %(reason)s, %(paused_since)s, %(last_at)s, %(checksum)s),
       statement_timestamp()


-- name: workers
-- Returns the kinds (null: unknown) and the queues of live workers, and the targets that they serve.
-- index: seq scan of runtimes, a small table
-- params: targets (queues)
SELECT DISTINCT r.kinds, ARRAY(SELECT jsonb_object_keys(r.queues)) AS queues,
       ARRAY(SELECT queue FROM unnest(%(targets)s::text[]) queue
              WHERE r.queues ? queue OR awa.takes_unnamed(r, queue)) AS served
  FROM awa.runtimes r
 WHERE r.state = 'alive' AND 'worker' = ANY (r.roles)
