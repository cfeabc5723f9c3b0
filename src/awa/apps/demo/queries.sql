-- name: any_job
-- Returns whether any job was ever enqueued.
SELECT is_called FROM awa.job_positions


-- name: demo_held
-- Returns how many attempts the only worker holds.
-- index: lane_claims (runtime_id, claimed_at)
-- bound: the open attempts of one runtime
SELECT count(*) AS held
  FROM awa.runtimes r
 CROSS JOIN LATERAL awa.open_attempts(r.id, r.open_since - interval '1 second') o
 WHERE 'worker' = ANY (r.roles)


-- name: demo_progress
-- Returns the number of ended attempts by outcome, from the closures.
SELECT outcome::text AS outcome, sum(jobs)::bigint AS attempts
  FROM awa.attempt_closures
 GROUP BY outcome


-- name: demo_totals
-- Returns the number of jobs by state and queue, from the jobs themselves.
-- index: the indexes of awa.jobs
-- bound: all jobs stored
-- params: slow (the queue to which the flood was moved)
SELECT count(*) AS jobs,
       count(*) FILTER (WHERE j.state = 'completed') AS completed,
       count(*) FILTER (WHERE j.state = 'failed') AS failed,
       count(*) FILTER (WHERE j.state NOT IN ('completed', 'failed')) AS elsewhere,
       coalesce(sum(j.attempt), 0)::bigint AS attempts,
       count(*) FILTER (WHERE j.queue = %(slow)s) AS in_slow_queue,
       coalesce(sum(e.rescued), 0)::bigint AS rescued
  FROM awa.jobs j
  LEFT JOIN LATERAL (SELECT count(*) FILTER (WHERE x ->> 'kind' = 'RuntimeLost') AS rescued
                       FROM jsonb_array_elements(j.errors) x) e ON j.errors <> '[]'


-- name: demo_urgent
-- Counts the urgent jobs that have started.
-- bound: all jobs stored
-- params: prefix (of their kinds)
SELECT count(*) AS jobs FROM awa.jobs j WHERE starts_with(j.kind, %(prefix)s) AND j.attempt > 0


-- name: open_jobs
-- Counts the jobs that haven't ended.
-- bound: the few hundred jobs of the night
-- params: tag (null: any)
SELECT count(*) AS jobs FROM awa.jobs j
 WHERE j.state IN ('available', 'running', 'scheduled', 'retryable')
   AND (%(tag)s::text IS NULL OR %(tag)s = ANY (j.tags))


-- name: ended_jobs
-- Counts the jobs that have ended, by state.
-- bound: the few thousand jobs of the night
SELECT count(*) FILTER (WHERE j.state = 'completed') AS completed,
       count(*) FILTER (WHERE j.state = 'failed') AS failed
  FROM awa.jobs j


-- name: lock_notices
-- Keeps the leader from adding or sending a notice until the transaction ends.
LOCK awa.notices IN SHARE MODE


-- name: has_no_notices
-- Returns whether all notices have been delivered.
SELECT NOT EXISTS (SELECT FROM awa.notices) AS is_empty
