-- name: every_match
-- Returns the {columns} of all jobs in a {place} that match a {predicate}, both for the alias j.
-- bound: the whole store; the caller limits the time
SELECT {columns}, 1::float8 AS weight FROM {place} j WHERE {predicate}


-- name: sampled_matches
-- As finding/every_match, from samples. weight is the number of jobs that a row stands for.
-- index: the indexes of awa.job_sample, awa.completed_sample and awa.running_jobs
-- bound: about `sample` rows for each state, and the running jobs
-- params: states (those to sample, without running and completed), with_running, with_completed,
--         sample, lane_queues, lane_priority, and the parameters of the filter
SELECT {columns}, j.weight FROM ({sampled_jobs}) j WHERE {predicate}
UNION ALL
SELECT {columns}, j.weight FROM ({sampled_completed}) j
 WHERE %(with_completed)s AND j.id IS NOT NULL AND {predicate}
UNION ALL
SELECT {columns}, 1 FROM awa.running_jobs j WHERE %(with_running)s AND {predicate}
