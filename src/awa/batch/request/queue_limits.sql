-- name: limits_left_for_new_queue
-- Returns the queues with a limit of their own or in a rule, if the given queue doesn't exist and
-- workers would serve it. `kinds` are the kinds that they would run there.
-- index: queue_meta primary key; lanes, deferred_jobs and finished_jobs (queue, …)
-- bound: the live runtimes, the active rules and the queues with settings
-- params: queue
-- A queue that a hold or a limit names has been set up, although it has no row of its own yet.
WITH served AS (
    SELECT pg_catalog.array_agg(DISTINCT kind) AS kinds
      FROM awa.queue_workers(%(queue)s) worker, pg_catalog.unnest(worker.kinds) kind
    HAVING NOT bool_or(worker.is_named)
       AND NOT EXISTS (SELECT FROM awa.queue_meta WHERE queue = %(queue)s)
       AND NOT EXISTS (SELECT FROM awa.lanes WHERE queue = %(queue)s)
       AND NOT EXISTS (SELECT FROM awa.deferred_jobs WHERE queue = %(queue)s)
       AND NOT EXISTS (SELECT FROM awa.finished_jobs WHERE queue = %(queue)s)
       AND NOT EXISTS (SELECT FROM awa.active_rules rule
                        WHERE rule.action IN ('hold', 'limit') AND rule.guards_up_to IS NULL
                          AND %(queue)s = ANY (rule.queues))
), limits AS (
    SELECT queue, max_running, rate_limit, rate_period_s, NULL AS cost, NULL::uuid AS rule_id
      FROM awa.queue_meta WHERE max_running IS NOT NULL OR rate_limit IS NOT NULL
    UNION ALL
    SELECT pg_catalog.unnest(rule.queues), (rule.spec ->> 'max_running')::int,
           (rule.spec ->> 'rate_limit')::bigint,
           coalesce((rule.spec ->> 'rate_period_seconds')::float8, 1), rule.spec ->> 'cost', rule.id
      FROM awa.active_rules rule WHERE rule.action = 'limit' AND NOT awa.observes(rule.spec)
)
SELECT limits.*, served.kinds FROM served, limits ORDER BY limits.rule_id NULLS FIRST, limits.queue


-- name: first_limit_left
-- Returns the queue of a matching job that one of the given limits applies to, with its rule.
-- index: the indexes of {jobs}
-- bound: the matching jobs; the caller sets a statement timeout
-- params: limited_queues and limit_rules (null: the queue's own limit), served_kinds, and the
--         parameters of the filter and of the kind
SELECT j.queue, limits.rule_id
  FROM (SELECT * FROM {jobs} j
         WHERE {filter} AND j.queue = ANY (%(limited_queues)s::text[])
           AND j.kind = ANY (%(served_kinds)s::text[]) OFFSET 0) j
  JOIN unnest(%(limited_queues)s::text[], %(limit_rules)s::uuid[]) limits(queue, rule_id)
    ON limits.queue = j.queue
 WHERE CASE WHEN limits.rule_id IS NULL THEN true
            ELSE limits.rule_id IN (SELECT rule_id FROM awa.rules_of_job({columns})) END
   AND {skip_reason} IS NULL
 LIMIT 1
