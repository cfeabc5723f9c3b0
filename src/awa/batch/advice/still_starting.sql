-- name: served
-- Returns whether a worker can run any of these kinds in its queue, and whether a hold is active.
-- index: queue_meta primary key, the partial index of active rules
-- bound: the live runtimes for each pair
-- params: queues and kinds (of the same length)
SELECT EXISTS (SELECT FROM unnest(%(queues)s::text[], %(kinds)s::text[]) pair(queue, kind)
                WHERE awa.queue_can_run(pair.queue, pair.kind)) AS is_served,
       EXISTS (SELECT FROM awa.rules r WHERE r.ended_at IS NULL AND r.action = 'hold') AS has_holds


-- name: unheld_job
-- Returns one of the matching jobs that is available, and that no rule holds.
-- index: the indexes of {jobs}
-- bound: the matching jobs; the caller sets a time limit
-- params: the parameters of the filter
SELECT j.id FROM {jobs} j WHERE {filter} AND j.state = 'available' AND NOT ({is_held}) LIMIT 1
