-- name: all_queues_kinds
-- Returns the kinds that workers would run in a queue because they serve all queues. Null if there
-- is no such worker, or if a worker names the queue.
-- bound: the live runtimes
-- params: queue
WITH workers AS (
    SELECT r.queues, r.kinds, awa.takes_unnamed(r, %(queue)s) AS takes_it FROM awa.runtimes r
     WHERE r.state = 'alive' AND 'worker' = ANY (r.roles)
       -- As in queues/servers: without a leader, nobody marks an unresponsive worker dead.
       AND (r.heartbeat_at > now() - interval '1 minute'
            OR EXISTS (SELECT FROM awa.leases l WHERE l.expires_at > now()))
)
SELECT array_agg(DISTINCT kind) FROM workers w, unnest(w.kinds) kind
 WHERE w.takes_it
   AND NOT EXISTS (SELECT FROM workers named WHERE named.queues ? %(queue)s)
