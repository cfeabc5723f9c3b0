-- name: to_reselect
-- Counts the matching cancelled jobs that a cancellation would record.
-- index: finished_jobs (finalized_at); the indexes of awa.jobs_to_reselect
-- bound: the cancelled jobs; the caller sets a short statement timeout
-- params: search (the filter as JSON), and the parameters of the filter
SELECT count(*) AS jobs
  FROM (SELECT awa.short_filter(%(search)s) OFFSET 0) stored(search),
       awa.others_cancel_since(stored.search) since,
       awa.jobs_to_reselect(stored.search, ARRAY(
           SELECT j.id FROM awa.finished_places j
            WHERE since IS NOT NULL AND j.state = 'cancelled' AND j.finalized_at >= since
              AND {filter}))


-- name: to_switch
-- Counts the matching jobs that the operation to undo has recorded or switched.
-- index: reselected_jobs_by_step; the indexes of awa.job_places
-- bound: these jobs; the caller sets a short statement timeout
-- params: undo_of, has_search, and the parameters of the filter
SELECT count(*) AS jobs FROM awa.reselected_jobs again
 WHERE again.last_step = %(undo_of)s
   AND (NOT %(has_search)s OR EXISTS (
        SELECT FROM (SELECT * FROM awa.job_places k WHERE k.id = again.job_id OFFSET 0) j
         WHERE {filter}))
