-- name: oldest_of_key
-- Returns the first pending item with the key of a sequential job, or no row for another job.
-- index: batch_operation_items primary key; the indexes of awa.find_job and awa.stored_keys
-- bound: items_max pending items, and the trial's own
-- params: id (operation), drawn (job id), items_max
-- If these items lack the key, it returns the first item, which is the oldest of its own key.
WITH first AS MATERIALIZED (
    SELECT i.job_id FROM awa.batch_operation_items i
     WHERE i.operation_id = %(id)s AND i.state = 'pending'
     ORDER BY i.job_id LIMIT %(items_max)s
)
SELECT coalesce((SELECT f.job_id FROM first f
                  WHERE (awa.stored_keys(f.job_id)).concurrency_key = k.concurrency_key
                  ORDER BY f.job_id LIMIT 1),
                (SELECT min(f.job_id) FROM first f))
  FROM awa.find_job(%(drawn)s::bigint) j, awa.stored_keys(j.id) k
 WHERE j.metadata ? '_awa_sequential'


-- name: lists_sequential
-- Returns whether an operation has listed a deferred sequential job.
-- index: deferred_jobs_sequential; batch_operation_items and deferred_jobs primary keys
-- bound: the items, or the deferred sequential jobs
-- params: id
SELECT EXISTS (SELECT FROM awa.batch_operation_items i JOIN awa.deferred_jobs d USING (job_id)
                WHERE i.operation_id = %(id)s AND awa.is_sequential(d.concurrency_key, d.metadata))


-- name: list_oldest
-- Replaces the newest items of a scan with older matching jobs. Their number stays the same.
-- index: the indexes of {jobs}; batch_operation_items and confirmed_jobs primary keys
-- bound: the backlog; the caller sets a statement timeout
-- params: id (operation), bound (greatest job id), max_jobs (the number of items), has_confirmed,
--         and the parameters of the filter
WITH oldest AS MATERIALIZED (
    SELECT DISTINCT ON (k.id) k.*
      FROM (SELECT j.id, j.lane_id, j.lane_seq, j.slot, true AS is_new
              FROM {jobs} j
             WHERE {filter} AND j.id <= %(bound)s
               AND (NOT %(has_confirmed)s
                    OR j.id <@ (SELECT range_agg(c.ids) FROM awa.confirmed_jobs c
                                 WHERE c.operation_id = %(id)s))
            UNION ALL
            SELECT i.job_id, i.lane_id, i.lane_seq, i.slot, false
              FROM awa.batch_operation_items i WHERE i.operation_id = %(id)s) k
     ORDER BY k.id, k.is_new
     LIMIT %(max_jobs)s
), removed AS (
    DELETE FROM awa.batch_operation_items i
     WHERE i.operation_id = %(id)s AND i.job_id > (SELECT max(o.id) FROM oldest o)
), added AS (
    INSERT INTO awa.batch_operation_items (operation_id, job_id, lane_id, lane_seq, slot)
    SELECT %(id)s, o.id, o.lane_id, o.lane_seq, o.slot FROM oldest o WHERE o.is_new
    RETURNING 1
)
SELECT count(*) AS jobs FROM added
