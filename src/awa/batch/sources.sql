-- name: completed
-- Returns the completed jobs of {jobs}.
-- bound: the ring, and the ended jobs that are kept
SELECT * FROM {jobs} k WHERE k.state = 'completed'


-- name: ended
-- Returns the ended jobs in {states} that are dead letters, or with {negation} those that aren't.
-- index: finished_jobs and dlq_entries primary keys
-- bound: the ended jobs that are kept
SELECT f.*, NULL::int AS lane_id, NULL::bigint AS lane_seq, NULL::smallint AS slot
  FROM awa.finished_places f
 WHERE f.state = ANY ({states})
   AND {negation} EXISTS (SELECT FROM awa.dlq_entries q WHERE q.job_id = f.id)


-- name: or_available
-- Returns the jobs of {jobs}, and the available ones of {waiting}.
-- bound: that of {jobs}, and the backlog
SELECT * FROM {jobs} r
UNION ALL
SELECT * FROM {waiting} w WHERE w.state = 'available'


-- name: or_unsuccessful
-- Returns the jobs of {waiting}, and the failed and cancelled ones, including dead letters.
-- bound: that of {waiting}, and the ended jobs that are kept
SELECT * FROM {waiting} w
UNION ALL
SELECT f.*, NULL, NULL, NULL FROM awa.finished_places f WHERE f.state IN ('failed', 'cancelled')


-- name: retriable
-- Returns the jobs of {jobs}, and the retryable ones.
-- bound: that of {jobs}, and the deferred jobs
SELECT * FROM {jobs} f
UNION ALL
SELECT d.*, NULL, NULL, NULL FROM awa.deferred_places d WHERE d.state = 'retryable'


-- name: unended_or_running
-- Returns the jobs of {jobs}, and the running ones.
-- bound: that of {jobs}, and the running jobs
SELECT * FROM {jobs} w
UNION ALL
SELECT r.*, NULL::int, NULL::bigint, NULL::smallint FROM awa.running_jobs r


-- name: unended_by_id
-- Returns the jobs of awa.waiting_places, and those that wait for a callback.
-- index: that of awa.waiting_places
SELECT * FROM awa.waiting_places
UNION ALL
SELECT d.*, NULL::int, NULL::bigint, NULL::smallint
  FROM awa.deferred_places d WHERE d.state = 'waiting_external'


-- name: unended_by_walk
-- Returns the jobs of awa.waiting_backlog, and those that wait for a callback.
-- bound: the backlog
SELECT * FROM awa.waiting_backlog
UNION ALL
SELECT d.*, NULL::int, NULL::bigint, NULL::smallint
  FROM awa.deferred_places d WHERE d.state = 'waiting_external'
