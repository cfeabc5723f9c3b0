-- name: set_concurrency
-- Changes the concurrency limit of the selected jobs, or removes their key.
-- moves: available | scheduled | retryable -> the same
-- params: id (operation), to_limit (null: no key)
SELECT r.*
  FROM jobs_to_change s
 CROSS JOIN LATERAL awa.set_concurrency(s.ids, s.lanes, s.seqs, s.slots, %(to_limit)s::smallint) r
UNION ALL
SELECT r.*
  FROM chunk, awa.running_rows(chunk.rest, ARRAY(SELECT id FROM skipped_jobs)) j,
       awa.skip_running(%(id)s, j.job_id, j.concurrency_key IS NULL
                                          OR j.concurrency_limit = %(to_limit)s::smallint) r


-- name: unchanged_set_concurrency
-- Selects jobs that have this limit, or no key. Their items become noop.
-- index: the indexes of awa.keys_of_job
-- params: to_limit
(SELECT x.concurrency_key IS NULL OR x.concurrency_limit = %(to_limit)s::smallint
   FROM awa.keys_of_job(j.id, j.lane_id, j.lane_seq, j.slot) x) IS TRUE


-- name: without_concurrency_key
-- Counts the matching jobs that have no concurrency key, unless the key is to be removed.
-- index: the indexes of {jobs} and awa.keys_of_job
-- bound: the matching jobs
-- params: to_limit, and the parameters of the filter
SELECT count(*) AS jobs
  FROM (SELECT j.id, j.lane_id, j.lane_seq, j.slot FROM {jobs} j WHERE {filter} OFFSET 0) j
 CROSS JOIN LATERAL awa.keys_of_job(j.id, j.lane_id, j.lane_seq, j.slot) x
 WHERE %(to_limit)s::smallint IS NOT NULL AND x.concurrency_key IS NULL
