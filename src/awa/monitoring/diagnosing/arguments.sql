-- name: scheduled_calls
-- Returns the schedules that are due next, and the parameters that their tasks have published.
-- index: cron_jobs_due, task_keys primary key
-- bound: max_rows schedules, each with max_bytes of arguments
-- params: max_rows, max_bytes
WITH next AS MATERIALIZED (
    SELECT c.name, c.app, c.options,
           CASE WHEN octet_length(c.args::text) <= %(max_bytes)s THEN c.args::text END AS args
      FROM awa.cron_jobs c
     WHERE c.paused_at IS NULL AND c.retired_at IS NULL AND c.due_at IS NOT NULL
     ORDER BY c.due_at LIMIT %(max_rows)s
)
SELECT (SELECT json_agg(n) FROM next n WHERE n.args IS NOT NULL) AS schedules,
       (SELECT json_object_agg(t.kind, t.parameters) FROM awa.task_keys t
         WHERE t.parameters IS NOT NULL
           AND t.kind IN (SELECT n.options ->> 'kind' FROM next n)) AS parameters


-- name: returned_call
-- Returns a job that waits because of an argument, and the parameters that its task has published.
-- index: deferred_jobs (queue, kind, job_id) of returned jobs, task_keys primary key; the indexes
--        of awa.with_journal
-- bound: max_rows jobs, and the arguments of one
-- params: queue, kind, argument, max_rows
SELECT j.job_id AS id, j.args::text AS args, j.metadata -> '_awa_call' AS shape, t.parameters,
       cardinality(awa.with_journal(ARRAY[j.job_id])) > 0 AS has_journal
  FROM (SELECT d.job_id, d.args, d.metadata, d.errors FROM awa.deferred_jobs d
         WHERE d.queue = %(queue)s AND d.kind = %(kind)s AND d.unknown_until = d.run_at
         ORDER BY d.job_id LIMIT %(max_rows)s) j
  JOIN awa.task_keys t ON t.kind = %(kind)s AND t.parameters IS NOT NULL
 WHERE j.errors -> -1 -> 'arguments' ->> 0 = %(argument)s LIMIT 1


-- name: task_options
-- Returns the options that the tasks of some kinds have published.
-- index: task_keys primary key
-- params: kinds
SELECT t.kind, t.options FROM awa.task_keys t
 WHERE t.kind = ANY (%(kinds)b::text[]) AND t.options IS NOT NULL
