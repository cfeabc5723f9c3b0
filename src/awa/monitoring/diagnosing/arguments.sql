-- name: scheduled_calls
-- Returns the schedules that are due next, and the parameters that their tasks have published.
-- index: cron_jobs_due, task_keys primary key
-- bound: max_rows schedules, each with max_bytes of arguments
-- params: max_rows, max_bytes
WITH next AS MATERIALIZED (
    SELECT c.name, c.app, c.cron_expr, c.every_s, c.timezone, c.missed, c.jitter_s, c.start_at,
           c.end_at, c.options,
           CASE WHEN octet_length(c.args::text) <= %(max_bytes)s THEN c.args::text END AS args
      FROM awa.cron_jobs c
     WHERE c.paused_at IS NULL AND c.retired_at IS NULL AND c.due_at IS NOT NULL
     ORDER BY c.due_at LIMIT %(max_rows)s
)
SELECT (SELECT json_agg(n) FROM next n WHERE n.args IS NOT NULL) AS schedules,
       (SELECT json_object_agg(t.kind, t.parameters) FROM awa.task_keys t
         WHERE t.parameters IS NOT NULL
           AND t.kind IN (SELECT n.options ->> 'kind' FROM next n)) AS parameters
