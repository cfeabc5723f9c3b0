-- name: count_selected
-- Counts the selected schedules by what the change does to them, and by their kind and queue.
-- index: seq scan of cron_jobs
-- params: action, kind, search, to_kind, to_queue
SELECT c.options ->> 'kind' AS kind, coalesce(c.options ->> 'queue', 'default') AS queue,
       awa.schedule_outcome(c, %(action)s, %(kind)s, %(search)s, %(to_kind)s, %(to_queue)s)
           AS outcome, count(*) AS schedules
  FROM awa.cron_jobs c
 WHERE awa.schedule_outcome(c, %(action)s, %(kind)s, %(search)s, %(to_kind)s, %(to_queue)s)
       IS NOT NULL
 GROUP BY 1, 2, 3


-- name: sample_selected
-- Returns the first schedules that the change affects.
-- bound: max_rows
-- params: those of count_selected, max_rows
SELECT c.name, c.options ->> 'kind' AS kind, coalesce(c.options ->> 'queue', 'default') AS queue
  FROM awa.cron_jobs c
 WHERE awa.schedule_outcome(c, %(action)s, %(kind)s, %(search)s, %(to_kind)s, %(to_queue)s)
       = 'changed' ORDER BY c.name LIMIT %(max_rows)s


-- name: selected_times
-- Returns the different times of the schedules that the change affects.
-- params: those of count_selected
SELECT DISTINCT awa.times_key(c) AS key, c.cron_expr, c.every_s, c.timezone, c.start_at,
       NULL AS end_at, statement_timestamp() AS now
  FROM awa.cron_jobs c
 WHERE awa.schedule_outcome(c, %(action)s, %(kind)s, %(search)s, %(to_kind)s, %(to_queue)s)
       = 'changed'


-- name: workers
-- Returns the kinds (null: unknown) and the queues of live workers.
-- index: seq scan of runtimes, a small table
SELECT DISTINCT r.kinds, ARRAY(SELECT jsonb_object_keys(r.queues)) AS queues FROM awa.runtimes r
 WHERE r.state = 'alive' AND 'worker' = ANY (r.roles)
