-- name: reselect_since
-- Returns awa.others_cancel_since for a cancellation, as text.
-- params: id
SELECT awa.others_cancel_since(o.filter)::text FROM awa.batch_operations o WHERE o.id = %(id)s


-- name: reselect_page
-- Records the matching jobs among the next cancelled ones. Returns where the next page begins, or
-- null after the last one.
-- index: finished_jobs_expiring; finished_jobs primary key for ids
-- bound: `rows` ended jobs, and those that ended at the same time as the last of them
-- params: id (the cancellation), since, rows (null: all), and the parameters of the filter
WITH page AS MATERIALIZED (
    SELECT coalesce((SELECT f.finalized_at FROM awa.finished_jobs f
                      WHERE f.state <> 'completed' AND f.kept_as_letter IS NULL
                        AND f.finalized_at > %(since)s::timestamptz AND %(rows)s::int IS NOT NULL
                      ORDER BY f.finalized_at OFFSET %(rows)s::int LIMIT 1), 'infinity') AS until
)
SELECT nullif(page.until, 'infinity')::text AS until
  FROM page, awa.reselect_jobs(%(id)s, ARRAY(
           SELECT j.id FROM awa.finished_places j
            WHERE j.state = 'cancelled' AND j.finalized_at >= %(since)s::timestamptz
              AND j.finalized_at < (SELECT until FROM page) AND {filter}))


-- name: reselect_queue_page
-- As run/reselect_page, among the next ended jobs of one queue. Returns the last job id of the
-- page, or null after the last page.
-- index: finished_jobs_by_queue, finished_jobs primary key
-- bound: `rows` ended jobs
-- params: id (the cancellation), since, queue, after (job id), rows, and the parameters of the
--         filter
WITH page AS MATERIALIZED (
    SELECT f.job_id, f.state = 'cancelled' AND f.finalized_at >= %(since)s::timestamptz AS is_recent
      FROM awa.finished_jobs f WHERE f.queue = %(queue)s AND f.job_id > %(after)s
     ORDER BY f.job_id LIMIT %(rows)s
)
SELECT (SELECT CASE WHEN count(*) = %(rows)s THEN max(job_id) END FROM page) AS last_id
  FROM awa.reselect_jobs(%(id)s, ARRAY(
           SELECT j.id
             FROM (SELECT * FROM awa.finished_places k
                    WHERE k.id = ANY (ARRAY(SELECT job_id FROM page WHERE is_recent)) OFFSET 0) j
            WHERE {filter}))


-- name: switch_reselected
-- Reverses what an operation has decided about the next already cancelled jobs that match its undo.
-- Returns the last job id of the page, or null after the last page.
-- index: reselected_jobs_by_step; the indexes of awa.job_places
-- bound: `rows` jobs
-- params: id (the undo), undo_of, after (job id), rows, has_search, and the parameters of the
--         filter
WITH page AS MATERIALIZED (
    SELECT again.ctid AS address, again.job_id FROM awa.reselected_jobs again
     WHERE again.last_step = %(undo_of)s AND again.job_id + 0 > %(after)s
     ORDER BY again.job_id + 0 LIMIT %(rows)s
), switched AS (
    UPDATE awa.reselected_jobs again SET is_in_force = NOT again.is_in_force, last_step = %(id)s
     WHERE again.ctid = ANY (ARRAY(SELECT address FROM page))
       AND (NOT %(has_search)s OR EXISTS (
            SELECT FROM (SELECT * FROM awa.job_places k WHERE k.id = again.job_id OFFSET 0) j
             WHERE {filter}))
    RETURNING 1
), counted AS (
    UPDATE awa.batch_operations o SET reselected = o.reselected + (SELECT count(*) FROM switched)
     WHERE o.id = %(id)s AND EXISTS (SELECT FROM switched)
)
SELECT CASE WHEN count(*) = %(rows)s THEN max(job_id) END AS last_id FROM page
