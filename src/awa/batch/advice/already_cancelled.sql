-- name: cancelled_jobs
-- The cancelled jobs.
(SELECT * FROM awa.finished_places f WHERE f.state = 'cancelled')


-- name: cancelled_by
-- Returns the operations to which some of the matching cancelled jobs owe their state.
-- index: the indexes of {jobs}, awa.operations_since and awa.items_among
-- bound: the `limit` jobs that were cancelled last, for each operation since then that can cancel
--        jobs; and the caller's time limit
-- params: limit, and the parameters of the filter
WITH cancelled AS MATERIALIZED (
    SELECT j.id, j.finalized_at FROM {jobs} j WHERE {filter}
     ORDER BY j.finalized_at DESC LIMIT %(limit)s
), cancelling_operations AS MATERIALIZED (
    SELECT operation
      FROM awa.operations_since((SELECT min(finalized_at) FROM cancelled)) operation
     WHERE operation.processed > 0
       AND (awa.kind_is(operation.op_kind, 'cancels') OR operation.undo_of IS NOT NULL)
)
SELECT (operation).id, (operation).submitted_by, (operation).submitted_at, true AS is_sure
  FROM cancelling_operations
 WHERE EXISTS (
       SELECT FROM awa.items_among(operation, ARRAY(SELECT id FROM cancelled)) item
         JOIN cancelled job ON job.id = item.job_id
        -- An item is written after its job's row. An older item belongs to an earlier ending.
        WHERE item.state = 'processed' AND item.processed_at >= job.finalized_at
          AND item.before ->> 'state' IN ('available', 'scheduled', 'retryable', 'waiting_external')
          AND NOT EXISTS (SELECT FROM awa.cancelled_again_since(
                              item.job_id, item.before, item.lane_id, item.processed_at)))


-- name: latest_cancellations
-- Returns the latest operations that have cancelled jobs, with the columns of `cancelled_by`.
-- index: batch_operations (submitted_at, id)
-- bound: `recent` operations
-- params: recent (operations to consider), limit
SELECT id, submitted_by, submitted_at, false AS is_sure
  FROM (SELECT * FROM awa.batch_operations ORDER BY submitted_at DESC LIMIT %(recent)s) operation
 WHERE processed > 0 AND awa.kind_is(op_kind, 'cancels')
 ORDER BY submitted_at DESC
 LIMIT %(limit)s
