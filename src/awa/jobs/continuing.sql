-- name: search_progress
-- Returns when the next job below an id was created, and which share of the oldest job's age that
-- is. No row if there is no such job.
-- index: ready_entries (job_id); primary keys of deferred_jobs and finished_jobs
-- bound: two rows of each table
-- params: below_id
WITH older AS NOT MATERIALIZED (
    SELECT j.job_id, j.created_at
      FROM (SELECT job_id, created_at FROM awa.ready_entries
            UNION ALL SELECT job_id, created_at FROM awa.deferred_jobs
            UNION ALL SELECT job_id, created_at FROM awa.finished_jobs) j
     WHERE j.job_id < %(below_id)s::bigint
)
SELECT newest.created_at AS reached,
       least(1, extract(epoch FROM now() - newest.created_at)
                / greatest(1, extract(epoch FROM now() - oldest.created_at)))::float8 AS share
  FROM (SELECT created_at FROM older ORDER BY job_id DESC LIMIT 1) newest,
       (SELECT created_at FROM older ORDER BY job_id LIMIT 1) oldest
