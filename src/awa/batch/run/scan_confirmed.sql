-- name: has_jobs
-- Returns whether at least this number of jobs match.
-- index: the indexes of {jobs}
-- bound: `jobs` matching jobs; the caller sets a statement timeout
-- params: jobs, and the parameters of the filter
SELECT count(*) = %(jobs)s AS has_jobs
  FROM (SELECT FROM {jobs} j WHERE {filter} LIMIT %(jobs)s) k


-- name: confirmed_page
-- Returns the next ids of an operation's confirmed jobs.
-- index: confirmed_jobs primary key
-- bound: the confirmed jobs
-- params: id (operation), after (job id), rows
SELECT ARRAY(
    SELECT job_id
      FROM awa.confirmed_jobs c, unnest(c.ids) span,
           generate_series(lower(span), upper(span) - 1) job_id
     WHERE c.operation_id = %(id)s AND c.block >= %(after)s::bigint >> 12 AND job_id > %(after)s
     ORDER BY c.block, job_id LIMIT %(rows)s)
