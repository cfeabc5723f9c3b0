-- name: changed_queues
-- Returns the queues of a sample of the jobs of the operations in progress, before and after the
-- change. An undo restores the queues that the items of the undone operation name.
-- index: batch_operation_blocks, lanes, deferred_jobs and finished_jobs primary keys
-- bound: for each operation, `runs` + 1 runs of `items` items
-- params: runs, items
-- The runs are spread over all job ids. One more begins at the next chunk.
SELECT DISTINCT q.queue
  FROM (SELECT unnest(ARRAY[o.id, o.undo_of]) AS id, (o.cursor ->> 'after')::bigint AS next
          FROM awa.batch_operations o WHERE o.state IN ('scanning', 'running')) o
 CROSS JOIN LATERAL (SELECT (SELECT job_id FROM awa.items_after(o.id, 0, 1)) AS low,
                            (SELECT job_id FROM awa.items_up_to(o.id, NULL, 1)) AS high OFFSET 0) b
 CROSS JOIN LATERAL (SELECT generate_series(b.low, b.high, (b.high - b.low) / %(runs)s + 1)
                     UNION SELECT o.next) r(first)
 CROSS JOIN awa.items_after(o.id, r.first - 1, %(items)s) i
 CROSS JOIN LATERAL unnest(ARRAY[i.before ->> 'queue', coalesce(
           (SELECT l.queue FROM awa.lanes l WHERE l.lane_id = i.lane_id),
           (SELECT d.queue FROM awa.deferred_jobs d WHERE d.job_id = i.job_id),
           (SELECT f.queue FROM awa.finished_jobs f WHERE f.job_id = i.job_id))]) q(queue)
 WHERE q.queue IS NOT NULL


-- name: claim_waits
-- Returns by queue how long a sample of the jobs that were claimed in an interval had waited.
-- params: until (null: now), seconds, claims (the size of the sample)
SELECT s.queue, array_agg(s.ms) AS ms
  FROM (SELECT coalesce(%(until)s::timestamptz, now()) AS at, set_config('jit', 'off', true)) u,
       awa.activity_started(u.at - make_interval(secs => %(seconds)s), u.at, %(claims)s, 1) s
 WHERE s.ms IS NOT NULL
 GROUP BY s.queue


-- name: guarded
-- Returns when the operations in progress started, and which queues they name. No row if all are
-- younger than age_s. searching: the queues of one aren't known yet.
-- bound: the active operations
-- params: age_s
SELECT min(o.started_at) AS started_at, bool_or(o.throttle IS NOT NULL) AS throttled,
       bool_or(o.state = 'scanning' AND NOT o.filter ?| '{queue,queues}') AS searching,
       jsonb_path_query_array(jsonb_agg(jsonb_build_array(
           o.filter -> 'queue', o.filter -> 'queues', o.spec -> 'queue')), '$[*][*][*]') AS queues
  FROM awa.batch_operations o
 WHERE o.state IN ('scanning', 'running')
HAVING min(o.started_at) <= now() - make_interval(secs => %(age_s)s)


-- name: slowest_replica
-- Returns the replica that is furthest behind. The lag is null if this role may not see it.
-- Backups replay nothing. A replica that has caught up shows its last lag for a while.
SELECT application_name AS name, extract(epoch FROM replay_lag)::float8 AS lag_s
  FROM pg_stat_replication
 WHERE state IS NULL OR (replay_lag IS NOT NULL AND replay_lsn < sent_lsn)
 ORDER BY replay_lag DESC NULLS LAST
 LIMIT 1


-- name: throttle
-- Stores what the guard does to the operations in progress. Returns those whose throttling has
-- changed.
-- bound: the active operations; locked ones are updated by the next check
-- params: signal and reason (null: full speed), hold_s (null: only slow down)
WITH new_throttles AS (
    SELECT o.id, o.throttle ->> 'action' AS before,
           CASE WHEN %(hold_s)s::float8 IS NOT NULL AND o.priority > 1 THEN 'held'
                WHEN %(signal)s::text IS NOT NULL THEN 'slowed' END AS action
      FROM awa.batch_operations o
     WHERE o.state IN ('scanning', 'running')
       FOR NO KEY UPDATE SKIP LOCKED
), stored AS (
    UPDATE awa.batch_operations o
       SET throttle = CASE WHEN w.action IS NOT NULL THEN jsonb_build_object(
               'action', w.action, 'signal', %(signal)s::text, 'reason', %(reason)s::text,
               'since', CASE WHEN w.action = w.before THEN o.throttle -> 'since'
                             ELSE to_jsonb(now()) END) END,
           wait_until = CASE WHEN w.action = 'held' THEN now() + make_interval(secs => %(hold_s)s)
                             WHEN w.before IS DISTINCT FROM 'held' THEN o.wait_until END
      FROM new_throttles w
     WHERE o.id = w.id
)
SELECT id, action FROM new_throttles WHERE action IS DISTINCT FROM before


-- name: throttled
-- Returns the operations that the guard slows down or holds.
-- bound: the active operations
SELECT id, throttle FROM awa.batch_operations
 WHERE state IN ('scanning', 'running') AND throttle IS NOT NULL
 ORDER BY throttle ->> 'action', submitted_at


-- name: wal_position
-- Returns how many megabytes of write-ahead log the server has written, and the time.
SELECT (pg_current_wal_insert_lsn() - '0/0')::float8 / 1e6 AS mb,
       extract(epoch FROM clock_timestamp())::float8 AS at_s
