-- name: keyed_jobs
-- Returns how many open jobs of each kind have a unique, concurrency or ordering key.
-- bound: all jobs in lanes, and all deferred ones
SELECT k.key, j.kind, count(*) AS jobs
  FROM ((SELECT DISTINCT ON (e.job_id) e.kind, e.unique_key, e.concurrency_key, e.route_key
           FROM awa.ready_entries e
          WHERE num_nonnulls(e.unique_key, e.concurrency_key, e.route_key) > 0
            AND e.job_id IN (SELECT id FROM awa.lane_waiting UNION SELECT id FROM awa.running_jobs)
          ORDER BY e.job_id, e.lane_seq DESC)
        UNION ALL SELECT kind, unique_key, concurrency_key, route_key FROM awa.deferred_jobs) j
 CROSS JOIN LATERAL (VALUES ('unique', j.unique_key IS NOT NULL),
                            ('concurrency', j.concurrency_key IS NOT NULL),
                            ('ordering', j.route_key IS NOT NULL)) k(key, is_set)
 WHERE k.is_set GROUP BY 1, 2 ORDER BY 1, 2


-- name: limit_rules
-- Returns the rules that limit jobs, by the name that a worker has declared or by their id.
SELECT coalesce(r.name, r.id::text) AS name, r.divided_by IS NOT NULL AS is_divided, r.spec
  FROM awa.active_rules r
 WHERE r.action = 'limit' AND r.spec -> 'observe' IS DISTINCT FROM 'true' ORDER BY 1


-- name: declared_schedules
-- Returns the schedules that workers declare in this database.
-- bound: the schedules
SELECT c.name FROM awa.cron_jobs c WHERE c.app <> '' AND c.retired_at IS NULL


-- name: left_behind
-- Returns the dead letters by queue, and the number of schedules that no worker declares.
-- bound: the dead letters and the schedules
SELECT (SELECT coalesce(jsonb_object_agg(d.queue, d.letters), '{}')
          FROM (SELECT queue, count(*) AS letters FROM awa.dlq_entries GROUP BY 1) d)
           AS dead_letters,
       (SELECT count(*) FROM awa.cron_jobs c WHERE c.app = '' AND c.retired_at IS NULL) AS schedules


-- name: created_schedules
-- Returns how many dynamic schedules of each kind have ticks left.
-- bound: the schedules
SELECT c.options ->> 'kind' AS kind, count(*) AS schedules FROM awa.cron_jobs c
 WHERE c.app = '' AND (c.next_fire_at IS NOT NULL OR c.end_at IS NULL) GROUP BY 1
