-- name: delete
-- Deletes the selected jobs.
-- moves: failed | cancelled -> gone
-- index: finished_jobs and dlq_entries primary keys
-- params: eligible (states), letters (true: only dead letters; false: only other jobs)
WITH deleted AS MATERIALIZED (
    SELECT * FROM awa.delete_ended(ARRAY(
        SELECT f.job_id
          FROM (SELECT k.job_id, k.state FROM awa.finished_jobs k
                 WHERE k.job_id = ANY ((SELECT ids FROM jobs_to_change)::bigint[]) OFFSET 0) f
         WHERE f.state = ANY (%(eligible)s::text[])
           AND %(letters)s = EXISTS (SELECT FROM awa.dlq_entries q WHERE q.job_id = f.job_id
                                     OFFSET 0)))
)
SELECT r.* FROM deleted g, awa.moved(g.job_id, to_jsonb(g) - 'job_id') r
UNION ALL
SELECT r.* FROM jobs_to_change s, awa.drifted(s.ids, ARRAY(SELECT job_id FROM deleted)) r


-- name: move_to_dlq
-- Makes the selected failed jobs dead letters.
-- params: dlq_reason
SELECT r.* FROM jobs_to_change s CROSS JOIN LATERAL awa.make_letters(s.ids, %(dlq_reason)s::text) r


-- name: retry_from_dlq
-- Gives the selected dead letters all their attempts again.
-- moves: failed -> available | scheduled
-- params: to_queue, to_priority, to_run_at and spread_s (null: not given)
SELECT r.*
  FROM jobs_to_change s
 CROSS JOIN operation_progress p
 CROSS JOIN LATERAL awa.retry_letters(
       s.ids, %(to_queue)s::text, %(to_priority)s::int,
       greatest(coalesce(%(to_run_at)s::timestamptz, p.started_at), p.spread_from),
       %(spread_s)s::float8, p.done, p.total) r
