-- name: trial_next
-- Returns the pending item that follows a job id after skipping some.
-- index: batch_operation_items primary key
-- bound: skip + 1 pending items
-- params: id, after (job id), skip
SELECT i.job_id FROM awa.batch_operation_items i
 WHERE i.operation_id = %(id)s AND i.job_id > %(after)s AND i.state = 'pending'
 ORDER BY i.job_id OFFSET %(skip)s LIMIT 1


-- name: trial_probes
-- Returns items from across the part of the selection that an operation has passed, and its newest.
-- index: batch_operation_items primary key
-- bound: twice `probes` items
-- params: id, upto (job id), probes
SELECT ARRAY(
    SELECT (SELECT i.job_id FROM awa.batch_operation_items i
             WHERE i.operation_id = %(id)s AND i.job_id >= p.first ORDER BY i.job_id LIMIT 1)
      FROM (SELECT min(job_id) AS low FROM awa.batch_operation_items WHERE operation_id = %(id)s) b,
           generate_series(b.low, %(upto)s::bigint,
                           greatest(%(upto)s::bigint - b.low, 0) / %(probes)s + 1) p(first)
    UNION
    (SELECT i.job_id FROM awa.batch_operation_items i
      WHERE i.operation_id = %(id)s AND i.job_id <= %(upto)s::bigint
      ORDER BY i.job_id DESC LIMIT %(probes)s))


-- name: trial_results
-- Returns the result of each changed job among these items, the most recently changed first.
-- index: batch_operation_items primary key, then one look-up per job (views/find_job.sql)
-- bound: the ids
-- params: id, ids
-- The first new error counts, because later attempts may be hours away. Completed jobs leave the
-- ring, while failed ones are kept, so a job that is gone has succeeded.
SELECT CASE WHEN j.id IS NULL OR j.state = 'completed' THEN 'succeeded'
            WHEN j.state = 'cancelled' THEN 'ignored'
            WHEN (j.errors -> -1 ->> 'at')::timestamptz >= i.processed_at
                 OR j.state = 'failed' AND j.finalized_at >= i.processed_at THEN 'failed'
            WHEN j.state = 'failed' THEN 'ignored' ELSE 'waiting' END AS result,
       j.queue, j.kind, j.state, j.run_at, left(j.errors -> -1 ->> 'error', 300) AS error,
       awa.error_fingerprint(j.errors -> -1) AS fingerprint,
       EXISTS (SELECT FROM awa.deferred_jobs d
                WHERE d.job_id = j.id AND d.held_by IS NOT NULL) AS held
  FROM awa.batch_operation_items i
  LEFT JOIN LATERAL awa.find_job(coalesce((i.before ->> 'copy_id')::bigint, i.job_id)) j ON true
 WHERE i.operation_id = %(id)s AND i.job_id = ANY (%(ids)s::bigint[]) AND i.state = 'processed'
 ORDER BY i.processed_at DESC, i.job_id DESC
