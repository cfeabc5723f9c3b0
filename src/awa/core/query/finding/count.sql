-- name: count_all
-- Counts the matching jobs.
-- bound: all of {jobs}; the caller sets a time limit
SELECT count(*) AS jobs FROM {jobs} j WHERE {filter}
