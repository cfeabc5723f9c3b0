-- name: first_ordered_job
-- Returns a matching job that has a place in the order of a key, in a queue that isn't paused.
-- index: the indexes of {jobs} and awa.stored_keys; seq scan of queue_meta, a small table
-- bound: the bound of awa.jobs_with_ordering_key unless is_by_id; reads {jobs} if that finds any
-- params: is_by_id, and the parameters of the filter
-- A job that isn't due has no place yet. A running one may only have been prefetched.
WITH ordered AS MATERIALIZED (
    SELECT CASE WHEN %(is_by_id)s THEN int8multirange(int8range(NULL, NULL))
                ELSE awa.jobs_with_ordering_key() END AS ids
)
SELECT j.id, j.queue
  FROM (SELECT j.id, j.queue FROM {jobs} j
         WHERE (SELECT ids IS NOT NULL FROM ordered) AND j.id <@ (SELECT ids FROM ordered)
           AND j.state IN ('available', 'running') AND {filter}
           AND j.queue <> ALL (ARRAY(SELECT m.queue FROM awa.queue_meta m WHERE m.paused))
        OFFSET 0) j
 WHERE (awa.stored_keys(j.id)).route_shard IS NOT NULL
 LIMIT 1
