-- name: unserved_schedules
-- Returns the kinds and queues of dynamic schedules whose next job no live worker would run, with
-- what the workers offer instead. Without any worker, it returns nothing.
-- index: cron_jobs_targets, cron_jobs_paused; seq scan of runtimes, a small table
-- bound: max_rows pairs of a kind and a queue; counts only the schedules that it reports, and
--        then reads the paused ones
-- params: max_rows
WITH RECURSIVE active AS NOT MATERIALIZED (
    SELECT c.name, c.due_at, c.options ->> 'kind' AS kind,
           coalesce(c.options ->> 'queue', 'default') AS queue
      FROM awa.cron_jobs c WHERE c.app = '' AND c.paused_at IS NULL AND c.next_fire_at IS NOT NULL
), targets AS (
    (SELECT a.kind, a.queue FROM active a ORDER BY 1, 2 LIMIT 1)
    UNION ALL
    SELECT n.kind, n.queue FROM targets t CROSS JOIN LATERAL (
           SELECT a.kind, a.queue FROM active a WHERE (a.kind, a.queue) > (t.kind, t.queue)
            ORDER BY 1, 2 LIMIT 1) n
), workers AS MATERIALIZED (
    SELECT DISTINCT r.kinds, q.queue FROM awa.runtimes r, jsonb_object_keys(r.queues) q(queue)
     WHERE r.state = 'alive' AND 'worker' = ANY (r.roles)
    UNION
    SELECT r.kinds, NULL FROM awa.runtimes r  -- null stands for the queues that it doesn't name
     WHERE r.state = 'alive' AND r.all_queues_slots IS NOT NULL
), unserved AS MATERIALIZED (
    SELECT t.kind, t.queue FROM (SELECT * FROM targets LIMIT %(max_rows)s) t
     WHERE EXISTS (TABLE workers) AND NOT EXISTS (
           SELECT FROM awa.runtimes r
            WHERE r.state = 'alive' AND 'worker' = ANY (r.roles)
              AND (r.kinds IS NULL OR t.kind = ANY (r.kinds))
              AND awa.would_claim(r, t.queue, t.kind))
)
SELECT u.kind, u.queue, s.*,
       ARRAY(SELECT DISTINCT w.queue FROM workers w
              WHERE w.kinds IS NULL OR u.kind = ANY (w.kinds) ORDER BY 1) AS queues_of_kind,
       ARRAY(SELECT DISTINCT unnest(w.kinds) FROM workers w ORDER BY 1) AS known_kinds,
       ARRAY(SELECT t.queue FROM (SELECT * FROM targets LIMIT %(max_rows)s) t WHERE t.kind = u.kind
             UNION
             SELECT coalesce(c.options ->> 'queue', 'default') FROM awa.cron_jobs c
              WHERE c.app = '' AND c.paused_at IS NOT NULL AND c.options ->> 'kind' = u.kind)
           AS scheduled_queues,
       (SELECT k.options FROM awa.task_keys k WHERE k.kind = u.kind) AS task_options
  FROM unserved u CROSS JOIN LATERAL (
       SELECT count(*) AS schedules, min(a.name) AS example,
              extract(epoch FROM min(a.due_at) - now())::float8 AS due_in_s
         FROM active a WHERE a.kind = u.kind AND a.queue = u.queue) s
 ORDER BY s.due_in_s


-- name: dynamic_schedules
-- Returns the names of the dynamic schedules, as one array.
-- index: cron_jobs primary key
-- bound: max_rows
-- params: max_rows
SELECT ARRAY(SELECT c.name FROM awa.cron_jobs c WHERE c.app = '' AND c.retired_at IS NULL
              ORDER BY c.name LIMIT %(max_rows)s)
