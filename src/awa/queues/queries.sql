-- name: queue_backlog
-- Returns the number of available jobs by lane and kind, and the time of the oldest.
-- index: the indexes of awa.lane_backlog_of; deferred_jobs (queue, job_id) of parked jobs
-- bound: looked_max rows in lanes, and as many parked ones
-- params: queues (null: all), looked_max
-- Parked jobs have a row without a lane for each queue and priority, and those that rules hold
-- another one without a time. If `looked` reaches the limit, some lanes are missing.
SELECT k.lane_id, coalesce(k.queue, l.queue) AS queue, coalesce(k.priority, l.priority) AS priority,
       k.kind, k.jobs, k.oldest, true AS exact,
       sum(k.jobs) OVER ()::bigint AS looked
  FROM (SELECT j.lane_id, NULL AS queue, NULL::smallint AS priority, j.kind, count(*) AS jobs,
               min(j.ready_at) AS oldest
          FROM (SELECT b.lane_id, b.kind,
                       awa.due_since(b.created_at, b.run_at, b.ready_at) AS ready_at
                  FROM awa.lane_backlog_of(%(queues)b::text[], NULL) b
                 LIMIT %(looked_max)s) j
         GROUP BY j.lane_id, j.kind
        UNION ALL
        SELECT NULL, j.queue, j.priority, NULL, count(*), min(j.ready_at)
          FROM (SELECT p.queue, p.priority, CASE WHEN p.held_by IS NULL
                       THEN awa.due_since(p.created_at, p.run_at, p.deferred_at) END
                  FROM awa.deferred_jobs p
                 WHERE p.state = 'available'
                   AND (%(queues)b::text[] IS NULL OR p.queue = ANY (%(queues)b::text[]))
                 LIMIT %(looked_max)s) j(queue, priority, ready_at)
         GROUP BY j.queue, j.priority, j.ready_at IS NULL) k
  LEFT JOIN awa.lanes l ON l.lane_id = k.lane_id


-- name: awaiting_turns
-- Returns by queue the jobs that fair rules hold, and the time of the oldest.
-- index: the partial index of rules, deferred_jobs_held
-- bound: looked_max jobs of each fair rule and queue
-- params: queues, looked_max
SELECT q.queue, count(*) AS jobs, min(d.ready_at) AS oldest
  FROM awa.active_rules r, unnest(%(queues)b::text[]) q(queue)
 CROSS JOIN LATERAL (
       SELECT awa.due_since(k.created_at, k.run_at, k.deferred_at) AS ready_at
         FROM awa.deferred_jobs k WHERE k.held_by = r.id AND k.queue = q.queue
        ORDER BY k.priority, k.run_at, k.job_id LIMIT %(looked_max)s) d
 WHERE r.action = 'fair' GROUP BY q.queue


-- name: behind_failures
-- Counts by queue the parked jobs whose key waits because of a failure, and returns the time of the
-- oldest other one. No rows if no key waits.
-- index: the indexes of awa.key_blockers; deferred_jobs (queue, job_id) of parked jobs
-- bound: looked_max keys, and as many jobs of each queue
-- params: queues, looked_max
WITH blocked AS MATERIALIZED (SELECT b.key FROM awa.key_blockers b LIMIT %(looked_max)s)
SELECT q.queue, count(*) AS looked, count(*) FILTER (WHERE d.is_blocked) AS jobs,
       min(d.ready_at) FILTER (WHERE d.is_blocked IS NOT TRUE) AS oldest
  FROM unnest(%(queues)b::text[]) q(queue)
 CROSS JOIN LATERAL (
       SELECT k.concurrency_key IN (SELECT key FROM blocked) AS is_blocked,
              awa.due_since(k.created_at, k.run_at, k.deferred_at) AS ready_at
         FROM awa.deferred_jobs k
        WHERE k.queue = q.queue AND k.state = 'available' AND k.held_by IS NULL
        LIMIT %(looked_max)s) d
 WHERE EXISTS (SELECT FROM blocked) GROUP BY q.queue


-- name: queue_elsewhere
-- Returns deferred and ended jobs of some queues by state, without the completed jobs that have no
-- row in finished_jobs.
-- index: deferred_jobs (queue, job_id), finished_jobs (queue, job_id)
-- bound: looked_max rows per queue and table
-- params: queues, looked_max
SELECT q.queue, d.looked AS deferred_looked, d.scheduled, d.retryable, d.waiting_external,
       f.looked AS finished_looked, f.failed, f.cancelled
  FROM unnest(%(queues)b::text[]) q(queue)
 CROSS JOIN LATERAL (
       SELECT count(*) AS looked, count(*) FILTER (WHERE k.state = 'scheduled') AS scheduled,
              count(*) FILTER (WHERE k.state = 'retryable') AS retryable,
              count(*) FILTER (WHERE k.state = 'waiting_external') AS waiting_external
         FROM (SELECT e.state FROM awa.deferred_jobs e WHERE e.queue = q.queue
                LIMIT %(looked_max)s) k) d
 CROSS JOIN LATERAL (
       SELECT count(*) AS looked, count(*) FILTER (WHERE k.state = 'failed') AS failed,
              count(*) FILTER (WHERE k.state = 'cancelled') AS cancelled
         FROM (SELECT e.state FROM awa.finished_jobs e WHERE e.queue = q.queue
                ORDER BY e.job_id DESC LIMIT %(looked_max)s) k) f


-- name: queue_names
-- Returns a page of queues by name: those with settings, and those that had jobs.
-- index: queue_meta primary key, lanes (queue, …), deferred_jobs (queue, job_id)
-- bound: one probe per existing queue; returns max_rows
-- params: after (a name, null: from the first), search (part of the name in lower case, null: any),
--         names (null: any), without (names), max_rows, bytewise (the same order in all databases
--         of a fleet)
WITH RECURSIVE deferred(queue) AS (
    SELECT min(d.queue) FROM awa.deferred_jobs d
    UNION ALL
    SELECT (SELECT min(d.queue) FROM awa.deferred_jobs d WHERE d.queue > p.queue) FROM deferred p
     WHERE p.queue IS NOT NULL
), names AS (
    SELECT m.queue FROM awa.queue_meta m UNION SELECT l.queue FROM awa.lanes l
    UNION SELECT d.queue FROM deferred d WHERE d.queue IS NOT NULL
)
SELECT n.queue, coalesce(m.paused, false) AS paused, m.paused_by, m.paused_at, m.description,
       CASE WHEN m.paused THEN m.paused_reason END AS paused_reason,
       coalesce(m.enqueue_shards, 1) AS enqueue_shards,
       m.max_running, m.rate_limit, m.rate_period_s
  FROM names n LEFT JOIN awa.queue_meta m ON m.queue = n.queue
 WHERE (%(after)s::text IS NULL
        OR CASE WHEN %(bytewise)s THEN n.queue COLLATE "C" > %(after)s ELSE n.queue > %(after)s END)
   AND (%(names)b::text[] IS NULL OR n.queue = ANY (%(names)b::text[]))
   AND n.queue NOT IN (SELECT unnest(%(without)b::text[]))
   AND (%(search)s::text IS NULL OR strpos(lower(n.queue), %(search)s) > 0)
 ORDER BY CASE WHEN %(bytewise)s THEN n.queue END COLLATE "C", n.queue
 LIMIT %(max_rows)s


-- name: queue_operations
-- Returns recent batch operations whose filter or spec names a queue, newest first.
-- index: batch_operations (submitted_at, id)
-- bound: the newest looked_max operations
-- params: queue, looked_max, max_rows
SELECT o.id, o.op_kind, o.filter, o.spec, o.state, o.submitted_by, o.submitted_at, o.finalized_at,
       o.reason, o.total_matched, o.processed,
       o.skipped, o.errored, o.total_matched - o.processed - o.skipped - o.errored AS pending
  FROM (SELECT b.* FROM awa.batch_operations b ORDER BY b.submitted_at DESC, b.id DESC
         LIMIT %(looked_max)s) o
 WHERE o.filter ->> 'queue' = %(queue)s OR o.filter -> 'queues' @> to_jsonb(%(queue)s::text)
    OR o.spec ->> 'queue' = %(queue)s
 ORDER BY o.submitted_at DESC, o.id DESC
 LIMIT %(max_rows)s


-- name: pause_queue
-- Pauses a queue. Pausing it again keeps the first actor and reason.
-- params: queue, paused_by, reason
INSERT INTO awa.queue_meta AS m (queue, paused, paused_by, paused_at, paused_reason)
VALUES (%(queue)s, true, coalesce(%(paused_by)s, session_user), clock_timestamp(), %(reason)s)
ON CONFLICT (queue) DO UPDATE
   SET paused = true,
       paused_by = CASE WHEN m.paused THEN m.paused_by ELSE excluded.paused_by END,
       paused_at = CASE WHEN m.paused THEN m.paused_at ELSE excluded.paused_at END,
       paused_reason = CASE WHEN m.paused THEN m.paused_reason ELSE excluded.paused_reason END
RETURNING queue, paused, paused_by, paused_at, enqueue_shards, description, max_running, rate_limit,
          rate_period_s, paused_reason


-- name: queue_exists
-- Returns whether a queue has settings or ever had jobs.
-- index: primary keys, lanes unique (queue, …)
-- bound: three probes
-- params: queue
SELECT EXISTS (SELECT FROM awa.queue_meta WHERE queue = %(queue)s)
    OR EXISTS (SELECT FROM awa.lanes WHERE queue = %(queue)s)
    OR EXISTS (SELECT FROM awa.deferred_jobs WHERE queue = %(queue)s) AS found


-- name: queue_stats
-- Returns the number of jobs by queue and state. Ended jobs count as long as they are kept.
-- index: the backlog by lane; closures and finished_jobs are read whole
-- bound: the backlog and the history kept
-- params: queue (null: all)
WITH waiting AS (
    SELECT j.queue, j.state, count(*) AS jobs,
           min(awa.due_since(j.created_at, j.run_at, j.ready_at))
               FILTER (WHERE j.state = 'available') AS oldest
      FROM awa.waiting_backlog j WHERE %(queue)s::text IS NULL OR j.queue = %(queue)s GROUP BY 1, 2
), counts AS (  -- one list, so that no plan reads a count again for each queue
    SELECT w.queue, w.state::text, w.jobs, w.oldest, true AS is_listed FROM waiting w
    UNION ALL
    SELECT queue, NULL, 0, NULL, true FROM awa.queue_meta
    UNION ALL
    SELECT queue, NULL, 0, NULL, true FROM awa.lanes
    UNION ALL
    SELECT l.queue, 'running', count(*), NULL, false
      FROM awa.runtimes r
     CROSS JOIN LATERAL awa.open_attempts(r.id, r.open_since - interval '1 second') o
      JOIN awa.lanes l ON l.lane_id = o.lane_id WHERE NOT r.settled GROUP BY 1
    UNION ALL
    SELECT k.queue, 'completed', k.jobs, NULL, false FROM awa.completed_kept() k
    UNION ALL
    SELECT d.queue, 'awaiting_callback', count(*), NULL, false FROM awa.deferred_jobs d
     WHERE d.state = 'waiting_external' GROUP BY 1
    UNION ALL
    SELECT f.queue, f.state::text, count(*), NULL, false FROM awa.finished_jobs f
     WHERE f.state <> 'completed' GROUP BY 1, 2
)
SELECT c.queue, coalesce(m.paused, false) AS paused, m.paused_by, m.paused_at,
       CASE WHEN m.paused THEN m.paused_reason END AS paused_reason,
       coalesce(m.enqueue_shards, 1) AS enqueue_shards,
       m.max_running, m.rate_limit, m.rate_period_s,
       coalesce(sum(c.jobs) FILTER (WHERE c.state = 'available'), 0)::bigint AS available,
       coalesce(sum(c.jobs) FILTER (WHERE c.state = 'scheduled'), 0)::bigint AS scheduled,
       coalesce(sum(c.jobs) FILTER (WHERE c.state = 'retryable'), 0)::bigint AS retryable,
       coalesce(sum(c.jobs) FILTER (WHERE c.state = 'running'), 0)::bigint AS running,
       coalesce(sum(c.jobs) FILTER (WHERE c.state = 'awaiting_callback'), 0)::bigint
           AS waiting_external,
       coalesce(sum(c.jobs) FILTER (WHERE c.state = 'completed'), 0)::bigint AS completed,
       coalesce(sum(c.jobs) FILTER (WHERE c.state = 'failed'), 0)::bigint AS failed,
       coalesce(sum(c.jobs) FILTER (WHERE c.state = 'cancelled'), 0)::bigint AS cancelled,
       min(c.oldest) AS oldest_available_at,
       extract(epoch FROM clock_timestamp() - min(c.oldest))::float8 AS oldest_available_age_s
  FROM counts c LEFT JOIN awa.queue_meta m ON m.queue = c.queue
 WHERE %(queue)s::text IS NULL OR c.queue = %(queue)s
 GROUP BY c.queue, m.queue HAVING bool_or(c.is_listed)
 ORDER BY c.queue


-- name: resume_queue
-- Resumes a queue and wakes its workers.
-- params: queue
WITH resumed AS (
    UPDATE awa.queue_meta
       SET paused = false, paused_by = NULL, paused_at = NULL, paused_reason = NULL
     WHERE queue = %(queue)s
    RETURNING queue, paused, paused_by, paused_at, enqueue_shards, description, max_running,
              rate_limit, rate_period_s, paused_reason
)
SELECT r.*, awa.notify_if_idle(r.queue) IS NULL AS woken FROM resumed r


-- name: set_enqueue_shards
-- Sets over how many lanes new jobs of each priority are spread. Waiting jobs keep their lane.
-- params: queue, shards
INSERT INTO awa.queue_meta (queue, enqueue_shards) VALUES (%(queue)s, %(shards)s)
ON CONFLICT (queue) DO UPDATE SET enqueue_shards = excluded.enqueue_shards
RETURNING queue, paused, paused_by, paused_at, enqueue_shards, description, max_running, rate_limit,
          rate_period_s, paused_reason


-- name: own_limits
-- Returns this database's share of a queue's limits, if a fleet divides one of them.
-- index: queue_meta primary key
-- params: queue
SELECT awa.own_share(m.max_running, m.running_divided_by) AS max_running,
       awa.own_share(m.rate_limit, m.rate_divided_by) AS rate_limit, m.rate_period_s
  FROM awa.queue_meta m
 WHERE m.queue = %(queue)s
   AND (awa.own_share(m.max_running, m.running_divided_by) < m.max_running
        OR awa.own_share(m.rate_limit, m.rate_divided_by) < m.rate_limit)


-- name: lock
-- Returns the limits and the pause of a queue, which then can't change until the transaction ends.
-- index: queue_meta primary key
-- params: queue
SELECT m.max_running, m.rate_limit, m.rate_period_s, m.paused_by, m.paused_reason,
       CASE WHEN m.paused THEN m.paused_at END AS paused_at
  FROM awa.queue_meta m
 WHERE m.queue = %(queue)s FOR NO KEY UPDATE


-- name: set_queue_limits
-- Sets how many jobs of a queue may run at once and start within a period. Null removes a limit.
-- params: queue, set_max_running and set_rate (false: leave as it is), max_running, rate_limit,
--         rate_period_s, divided_by (the size of the fleet, or null)
-- A form for one database sends both limits, so an unchanged number stays divided.
-- The limits apply from the next claim on. Sleeping workers are woken, because there may be more
-- room.
WITH changed AS (
    INSERT INTO awa.queue_meta AS m (queue, max_running, rate_limit, rate_period_s,
                                     running_divided_by, rate_divided_by)
    VALUES (%(queue)s, %(max_running)s::int, %(rate_limit)s::int, %(rate_period_s)s::float8,
            CASE WHEN %(max_running)s::int IS NOT NULL THEN %(divided_by)s::int END,
            CASE WHEN %(rate_limit)s::int IS NOT NULL THEN %(divided_by)s::int END)
    ON CONFLICT (queue) DO UPDATE
       SET max_running = CASE WHEN %(set_max_running)s::boolean THEN excluded.max_running
           ELSE m.max_running END,
           rate_limit = CASE WHEN %(set_rate)s::boolean THEN excluded.rate_limit
               ELSE m.rate_limit END,
           rate_period_s = CASE WHEN %(set_rate)s::boolean THEN excluded.rate_period_s
               ELSE m.rate_period_s END,
           running_divided_by = coalesce(excluded.running_divided_by, CASE
               WHEN NOT %(set_max_running)s::boolean OR excluded.max_running = m.max_running
               THEN m.running_divided_by END),
           rate_divided_by = coalesce(excluded.rate_divided_by, CASE
               WHEN NOT %(set_rate)s::boolean OR (excluded.rate_limit, excluded.rate_period_s)
                                                 = (m.rate_limit, m.rate_period_s)
               THEN m.rate_divided_by END)
    RETURNING queue, paused, paused_by, paused_at, enqueue_shards, description, max_running,
              rate_limit, rate_period_s, paused_reason
)
SELECT c.*, awa.notify_if_idle(c.queue) IS NULL AS woken FROM changed c
