-- name: parents
-- Returns the job with this id, its parent and so on, nearest first. The last one has only an id if
-- it is gone, or in another database of the fleet.
-- index: the indexes of awa.find_job
-- bound: max_rows jobs
-- params: id, max_rows
WITH RECURSIVE chain(depth, id, kind, state, parent) AS (
    SELECT 0, NULL::bigint, NULL::text, NULL::text, to_jsonb(%(id)s::bigint)
    UNION ALL
    SELECT c.depth + 1, p.id, j.kind, j.state,
           coalesce(j.metadata -> '_awa_parent', j.metadata -> '_awa_enqueued_by')
      FROM chain c
     CROSS JOIN LATERAL (SELECT substring(c.parent::text, '^[1-9][0-9]{0,17}$')::bigint AS id) p
      LEFT JOIN LATERAL awa.find_job(p.id) j ON true
     WHERE c.depth < %(max_rows)s AND p.id IS NOT NULL
)
SELECT c.id, c.kind, c.state FROM chain c WHERE c.depth > 0 ORDER BY c.depth


-- name: last_runtime
-- Returns the runtime of a job's last attempt.
-- index: the indexes of awa.find_job and awa.last_attempt
-- params: id
SELECT t.id, t.host, t.pid, t.state, t.release
  FROM awa.known_runtimes t
 WHERE t.id = (SELECT coalesce(j.runtime_id, awa.last_runtime(j.id, j.state, j.attempt, j.errors))
                 FROM awa.find_job(%(id)s) j)


-- name: kept_until
-- Returns until when the option `keep` retains a job.
-- index: finished_jobs primary key
-- params: id
SELECT (SELECT f.kept_until FROM awa.finished_jobs f WHERE f.job_id = %(id)s)
