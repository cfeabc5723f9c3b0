-- name: trial_next
-- Returns the pending item that follows a job id after skipping some.
-- index: batch_operation_blocks primary key
-- bound: skip + 1 pending items
-- params: id, after (job id), skip
SELECT job_id FROM awa.items_after(%(id)s, %(after)s, %(skip)s::bigint + 1, 'pending')
 ORDER BY job_id OFFSET %(skip)s


-- name: free_sample
-- Takes jobs out of the default holds of the operations that wait for a trial, directly or behind
-- each other, and releases those that these holds have parked.
-- moves: available (held) -> available
-- index: batch_operations_waiting; rules and deferred_jobs primary keys
-- bound: the operations that wait, and the given jobs
-- params: id (the operation with the trial), ids
WITH RECURSIVE behind(id, hold_is_default) AS (
    SELECT %(id)s::uuid, false
    UNION
    SELECT o.id, o.hold_is_default
      FROM behind JOIN awa.batch_operations o ON o.waits_for ->> 'id' = behind.id::text
     WHERE o.state IN ('pending', 'running', 'paused') AND o.waits_for IS NOT NULL
), holds AS MATERIALIZED (
    SELECT ARRAY(SELECT id FROM behind WHERE hold_is_default AND id <> %(id)s) AS ids
), sample AS MATERIALIZED (
    SELECT range_agg(int8range(id, id + 1)) AS ids FROM unnest(%(ids)s::bigint[]) id
), narrowed AS (
    UPDATE awa.rules hold SET job_ids = coalesce(hold.job_ids, '{(,)}') - sample.ids
      FROM holds, sample
     WHERE hold.id = ANY (holds.ids) AND coalesce(hold.job_ids, '{(,)}') && sample.ids
), parked AS MATERIALIZED (
    SELECT d.job_id FROM awa.deferred_jobs d
     WHERE d.job_id = ANY (%(ids)s::bigint[])
       AND (d.held_by = ANY ((SELECT ids FROM holds)::uuid[])) IS TRUE
       FOR UPDATE SKIP LOCKED
)
SELECT awa.release_jobs(array_agg(job_id)) FROM parked HAVING count(*) > 0


-- name: trial_probes
-- Returns items from across the part of the selection that an operation has passed, and its newest.
-- index: batch_operation_blocks primary key
-- bound: twice `probes` items
-- params: id, upto (job id), probes
SELECT ARRAY(
    SELECT (SELECT job_id FROM awa.items_after(%(id)s, p.first - 1, 1))
      FROM (SELECT job_id AS low FROM awa.items_after(%(id)s, 0, 1)) b,
           generate_series(b.low, %(upto)s::bigint,
                           greatest(%(upto)s::bigint - b.low, 0) / %(probes)s + 1) p(first)
    UNION
    SELECT job_id FROM awa.items_up_to(%(id)s, %(upto)s, %(probes)s))


-- name: trial_results
-- Returns the result of each changed job among these items, the most recently changed first.
-- index: batch_operation_blocks primary key, then one look-up per job (views/find_job.sql)
-- bound: the ids
-- params: id, ids
-- The first new error counts, because later attempts may be hours away. Completed jobs leave the
-- ring, while failed ones are kept, so a job that is gone has succeeded.
SELECT CASE WHEN j.id IS NULL OR j.state = 'completed' THEN 'succeeded'
            WHEN j.state = 'cancelled' THEN 'ignored'
            WHEN (j.errors -> -1 ->> 'at')::timestamptz >= i.processed_at
                 OR j.state = 'failed' AND j.finalized_at >= i.processed_at THEN 'failed'
            WHEN j.state = 'failed' THEN 'ignored' ELSE 'waiting' END AS result,
       j.id, j.queue, j.kind, j.state, j.run_at, left(j.errors -> -1 ->> 'error', 300) AS error,
       awa.error_fingerprint(j.errors -> -1) AS fingerprint,
       EXISTS (SELECT FROM awa.deferred_jobs d
                WHERE d.job_id = j.id AND d.held_by IS NOT NULL) AS held
  FROM awa.items_of(%(id)s, %(ids)s::bigint[]) i
  LEFT JOIN LATERAL awa.find_job(i.changed_id) j ON true
 WHERE i.state = 'processed'
 ORDER BY i.processed_at DESC, i.job_id DESC
