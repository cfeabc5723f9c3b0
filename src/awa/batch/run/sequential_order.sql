-- name: oldest_of_key
-- Returns the first pending item with the key of a sequential job, or no row for another job.
-- index: batch_operation_blocks primary key; the indexes of awa.find_job and awa.stored_keys
-- bound: items_max pending items, and the trial's own
-- params: id (operation), drawn (job id), items_max
-- If these items lack the key, it returns the first item, which is the oldest of its own key.
WITH first AS MATERIALIZED (
    SELECT job_id FROM awa.items_after(%(id)s, 0, %(items_max)s, 'pending')
)
SELECT coalesce((SELECT f.job_id FROM first f
                  WHERE (awa.stored_keys(f.job_id)).concurrency_key = k.concurrency_key
                  ORDER BY f.job_id LIMIT 1),
                (SELECT min(f.job_id) FROM first f))
  FROM awa.find_job(%(drawn)s::bigint) j, awa.stored_keys(j.id) k
 WHERE j.metadata ? '_awa_sequential'


-- name: lists_sequential
-- Returns whether an operation has listed a deferred sequential job.
-- index: deferred_jobs_sequential; batch_operation_blocks and deferred_jobs primary keys
-- bound: the items, if any deferred job is sequential
-- params: id
SELECT EXISTS (SELECT FROM awa.deferred_jobs WHERE awa.is_sequential(concurrency_key, metadata))
   AND EXISTS (SELECT FROM awa.batch_operation_items i
                CROSS JOIN LATERAL (SELECT * FROM awa.deferred_jobs WHERE job_id = i.job_id
                                    OFFSET 0) d
                WHERE i.operation_id = %(id)s AND awa.is_sequential(d.concurrency_key, d.metadata))


-- name: list_oldest
-- Replaces the newest items of a scan with older matching jobs. Their number stays the same.
-- index: the indexes of {jobs}; batch_operation_blocks and confirmed_jobs primary keys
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
)
SELECT (SELECT count(*) FROM awa.list_items(%(id)s, ARRAY(
            SELECT awa.pending_item(o.id, o.lane_id, o.lane_seq, o.slot)
              FROM oldest o WHERE o.is_new), NULL)) AS jobs,
       awa.unlist_items(%(id)s, ARRAY(
           SELECT i.job_id FROM awa.batch_operation_items i
            WHERE i.operation_id = %(id)s AND i.job_id > (SELECT max(o.id) FROM oldest o)))
