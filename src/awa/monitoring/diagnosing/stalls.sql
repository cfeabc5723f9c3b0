-- name: quiet_queues
-- Returns the served queues, each with the time `since` which a job could have ended and none has,
-- and the time `until` which the statistics know that.
-- index: queue_paces and activity primary keys, events_without_jobs
-- bound: the queues of the live workers, and the events of the last hour
-- params: restart_s (a worker that starts this soon after another's end continues its service)
-- A queue that isn't among the busiest shares its statistics, so each of their ends may be its own.
WITH unnamed AS MATERIALIZED (
    SELECT w.runtime_id, w.queue FROM awa.all_queues_workers(NULL) w WHERE NOT w.is_empty
), serving AS MATERIALIZED (
    SELECT q.queue, r.id, r.state, r.started_at, r.ended_at, r.lost_slots, r.lost_kinds,
           r.vouched_at >= r.heartbeat_at AS is_silent
      FROM (SELECT * FROM awa.runtimes WHERE state = 'alive'
            UNION ALL
            SELECT * FROM awa.runtimes
             WHERE state <> 'alive' AND ended_at > now() - interval '1 hour') r,
           LATERAL (SELECT jsonb_object_keys(r.queues)
                    UNION ALL SELECT u.queue FROM unnamed u WHERE u.runtime_id = r.id) q(queue)
     WHERE 'worker' = ANY (r.roles)
), served AS (
    SELECT s.queue, min(s.started_at) AS since, array_agg(s.id) AS workers,
           sum(s.lost_slots) AS lost_slots, bool_and(s.is_silent IS TRUE) AS is_silent,
           jsonb_path_query_array(jsonb_agg(s.lost_kinds), '$[*][*]') AS lost_kinds
      FROM serving s WHERE s.state = 'alive' GROUP BY s.queue
), resumed AS MATERIALIZED (
    SELECT CASE WHEN starts_with(e.action, 'queue.') THEN e.subject END AS queue, max(e.at) AS at
      FROM awa.events e
     WHERE NOT starts_with(e.action, 'job.') AND e.at > now() - interval '1 hour'
       AND e.action IN ('queue.resumed', 'queue.limited', 'release.resumed')
     GROUP BY 1
)
SELECT s.queue, s.workers, s.lost_slots, s.lost_kinds, s.is_silent, coalesce(p.run, '{}') AS run,
       greatest(coalesce(p.ended_at, (  -- just after the migration, no queue has a pace
                    SELECT max(a.at) FROM awa.activity a
                     WHERE a.scope = 'queue' AND a.at > now() - interval '1 minute'
                       AND a.name = s.queue AND a.completed > 0)),
                least(s.since, (SELECT min(o.started_at) FROM serving o
                                 WHERE o.queue = s.queue AND o.ended_at
                                       > s.since - make_interval(secs => %(restart_s)s))),
                (SELECT max(e.at) FROM resumed e WHERE coalesce(e.queue, s.queue) = s.queue))
           AS since,
       (SELECT o.ended_at FROM awa.queue_paces o WHERE o.queue = '') AS shared_ended_at,
       (SELECT a.until FROM awa.activity_state a) AS until
  FROM served s LEFT JOIN awa.queue_paces p ON p.queue = s.queue


-- name: busy_kinds
-- Returns the kinds that run in quiet queues. Each was without a sign of life `since` one time
-- (null if it gave none) `until` another. `run` and `queue_run` are usual run times.
-- index: activity, kind_paces and queue_paces primary keys
-- bound: awa.busy_kinds, a small table, and the statistics of the last minute
-- While the attempts of a kind fail, it is no sign of life that they begin or end.
SELECT b.queue, b.kind, coalesce(k.run, '{}') AS run, coalesce(q.run, '{}') AS queue_run,
       greatest(q.ended_at, b.progress_at, CASE WHEN NOT f.fails THEN b.began_at END) AS since,
       CASE WHEN f.fails THEN s.until ELSE b.seen_at END AS until
  FROM awa.busy_kinds b
  JOIN awa.activity_state s ON b.seen_at >= s.until - interval '30 seconds'
  LEFT JOIN awa.kind_paces k ON k.kind = b.kind
  LEFT JOIN awa.queue_paces q ON q.queue = b.queue
 CROSS JOIN LATERAL (SELECT EXISTS (
       SELECT FROM awa.activity a
        WHERE a.scope = 'kind' AND a.at > now() - interval '1 minute' AND a.name = b.kind
          AND a.retried > 0) AS fails) f


-- name: cold_start
-- Returns how long ago a worker last shut down, the queues whose pause or hold has just ended (null
-- stands for all), and those in which limit rules have long held jobs, which have no backlog age.
-- index: deferred_jobs_held, events_without_jobs, rules primary key
-- bound: the runtimes that ended last, the events of start_s, max_rows jobs of each limit rule
-- params: start_s (the time that a worker may take to start), max_rows
WITH recent AS MATERIALIZED (
    SELECT e.action, e.subject FROM awa.events e
     WHERE NOT starts_with(e.action, 'job.') AND e.at > now() - make_interval(secs => %(start_s)s)
       AND e.action IN ('queue.resumed', 'rule.ended', 'rule.expired')
)
SELECT (SELECT extract(epoch FROM now() - max(w.ended_at))::float8 FROM awa.runtimes w
         WHERE w.state = 'stopped' AND 'worker' = ANY (w.roles)) AS shutdown_age_s,
       ARRAY(SELECT e.subject FROM recent e WHERE e.action = 'queue.resumed'
              UNION
             SELECT unnest(coalesce(r.queues, '{NULL}')) FROM awa.rules r
              WHERE r.action = 'hold' AND r.id = ANY (ARRAY(
                    SELECT e.subject::uuid FROM recent e WHERE e.action <> 'queue.resumed')))
           AS resumed,
       ARRAY(SELECT DISTINCT d.queue FROM awa.active_rules r CROSS JOIN LATERAL (
                    SELECT x.queue, x.run_at FROM awa.deferred_jobs x WHERE x.held_by = r.id
                     ORDER BY x.queue, x.priority, x.run_at LIMIT %(max_rows)s) d
              WHERE r.action = 'limit' AND d.run_at < now() - make_interval(secs => %(start_s)s))
           AS limited


-- name: long_running
-- Returns the jobs that have run for long, grouped by queue, kind and the line of their handler,
-- and by whether other jobs of the queue wait for their concurrency key. Large groups come first.
-- index: ready_entries (job_id), deferred_jobs (concurrency_key, …), handler_stacks primary key
-- bound: max_rows running jobs
-- params: longer_than_s, max_rows
-- The line is the innermost one outside of libraries, or else the innermost one.
SELECT r.queue, r.kind, s.line, h.key IS NOT NULL AS holds_key, count(*) AS jobs,
       (array_agg(r.id ORDER BY r.attempted_at, r.id))[:3] AS ids,
       array_agg(DISTINCT r.runtime_id) AS workers,
       min(r.attempted_at) AS first_at, max(r.attempted_at) AS last_at
  FROM (SELECT k.queue, k.id, k.kind, k.attempted_at, k.runtime_id FROM awa.running_jobs k
         LIMIT %(max_rows)s) r
  LEFT JOIN LATERAL (
       SELECT e.concurrency_key AS key FROM awa.ready_entries e
        WHERE e.job_id = r.id AND e.concurrency_key IS NOT NULL
          AND EXISTS (SELECT FROM awa.deferred_jobs d
                       WHERE d.concurrency_key = e.concurrency_key AND d.state = 'available'
                         AND d.queue = r.queue OFFSET 0)
        LIMIT 1) h ON true
  LEFT JOIN LATERAL (
       SELECT coalesce(jsonb_path_query_array(x.frames, '$[*] ? (@.library == false)') -> -1,
                       x.frames -> -1) ->> 'line' AS line
         FROM awa.handler_stacks x WHERE x.job_id = r.id AND x.requested_at >= r.attempted_at
       OFFSET 0) s ON true
 WHERE r.attempted_at < clock_timestamp() - make_interval(secs => %(longer_than_s)s)
 GROUP BY 1, 2, 3, 4
 ORDER BY jobs DESC, first_at, 1, 2, 3
