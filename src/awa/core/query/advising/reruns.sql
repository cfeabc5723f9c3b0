-- name: copies
-- Returns the latest copies of a job. The state of a deleted copy is null.
-- index: the indexes of awa.copies_of and awa.find_job
-- bound: as awa.copies_of; returns max_rows
-- params: id, max_rows
SELECT c.id, (SELECT j.state FROM awa.find_job(c.id) j) AS state
  FROM awa.copies_of(%(id)s::bigint) c ORDER BY c.id DESC LIMIT %(max_rows)s


-- name: retried_original
-- Returns the job whose copies a retry would compete with: the failed workflow of the job, or else
-- the job itself. Null if the job can't be retried.
-- index: the indexes of awa.find_job and awa.failed_workflow_of
-- params: id
SELECT (SELECT coalesce(w.id, j.id)
          FROM awa.find_job(%(id)s::bigint) j, awa.failed_workflow_of(j.id) w
         WHERE j.state IN ('failed', 'cancelled', 'retryable', 'scheduled'))
