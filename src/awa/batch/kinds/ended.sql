-- name: delete
-- Deletes the selected jobs.
-- moves: failed | cancelled -> gone
-- params: the parameters of {still_ended}
WITH checked AS MATERIALIZED ({still_ended})
SELECT k.id AS job_id, CASE WHEN g.job_id IS NULL THEN 'filter_drift' ELSE 'moved' END AS outcome,
       NULL::text AS detail, to_jsonb(g) - 'job_id' AS before, NULL::bigint AS holder,
       NULL::int AS lane_id, NULL::bigint AS lane_seq, NULL::smallint AS slot,
       NULL::smallint AS attempt
  FROM checked k
  FULL JOIN awa.delete_ended(ARRAY(SELECT c.id FROM checked c WHERE c.eligible)) g
    ON g.job_id = k.id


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


-- name: still_ended
-- Returns the selected jobs, and whether they are still eligible.
-- index: finished_jobs and dlq_entries primary keys
-- params: eligible (states), letters (true: only dead letters; false: only other jobs)
SELECT u.id,
       u.id IN (SELECT f.job_id FROM (SELECT k.job_id, k.state FROM awa.finished_jobs k
                                       WHERE k.job_id = ANY ((SELECT ids
                                                                FROM jobs_to_change)::bigint[])
                                      OFFSET 0) f
                 WHERE f.state = ANY (%(eligible)s::text[]))
       AND %(letters)s = (u.id IN (SELECT q.job_id FROM awa.dlq_entries q
                                    WHERE q.job_id = ANY ((SELECT ids
                                                             FROM jobs_to_change)::bigint[])))
           AS eligible
  FROM jobs_to_change s CROSS JOIN unnest(s.ids) u(id)
