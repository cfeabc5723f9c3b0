-- name: count_completed
-- Counts the matching completed jobs.
-- bound: the whole store; the caller sets a time limit
SELECT count(*) AS jobs FROM awa.jobs j WHERE j.state = 'completed' AND {filter}
