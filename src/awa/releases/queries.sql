-- name: list
-- Returns releases with their workers: those that run or are paused, then the latest deploys.
-- index: past_runtimes (release)
-- bound: the releases, the runtimes of the last day, and the older runtimes of max_rows releases
-- params: release (null: all), max_rows, stale_s (workers that have been silent longer don't count)
WITH recent AS MATERIALIZED (
    SELECT t.release,
           count(*) FILTER (WHERE t.state = 'alive' AND (
               seen_at < clock_timestamp() - make_interval(secs => %(stale_s)s)) IS NOT TRUE)
               AS workers,
           count(*) FILTER (WHERE t.state = 'dead') AS crashes, max(seen_at) AS last_seen_at
      FROM awa.runtimes t,
           awa.last_seen(t.state, t.heartbeat_at, t.silent_since, t.ended_at) seen_at
     WHERE t.release IS NOT NULL AND 'worker' = ANY (t.roles) GROUP BY 1
)
SELECT r.release, r.deployed_at, coalesce(r.last_seen_at, p.last_seen_at) AS last_seen_at,
       coalesce(r.workers, 0) AS workers, coalesce(r.crashes, 0) + p.crashes AS crashes, r.queues,
       r.paused_at IS NOT NULL AS paused, r.paused_by, r.paused_at, r.paused_reason
  FROM (SELECT * FROM awa.releases k LEFT JOIN recent t USING (release)
         WHERE %(release)s::text IS NULL OR k.release = %(release)s
         ORDER BY t.workers > 0 IS TRUE OR k.paused_at IS NOT NULL DESC, k.deployed_at DESC
         LIMIT %(max_rows)s) r
 CROSS JOIN LATERAL (
       SELECT count(*) FILTER (WHERE o.state = 'dead') AS crashes,
              max(coalesce(o.last_seen_at, o.ended_at)) AS last_seen_at
         FROM awa.past_runtimes o WHERE o.release = r.release) p


-- name: pause
-- Pauses a release. Pausing it again keeps the first actor and reason.
-- params: release, paused_by (null: the actor of the transaction), reason
INSERT INTO awa.releases AS r (release, paused_at, paused_by, paused_reason)
VALUES (%(release)s, clock_timestamp(), coalesce(%(paused_by)s, awa.actor()), %(reason)s)
ON CONFLICT (release) DO UPDATE
   SET paused_at = excluded.paused_at, paused_by = excluded.paused_by,
       paused_reason = excluded.paused_reason
 WHERE r.paused_at IS NULL


-- name: lock
-- Returns the pause of a release, which then can't change until the transaction ends.
-- params: release
SELECT paused_at, paused_by, paused_reason FROM awa.releases WHERE release = %(release)s
   FOR NO KEY UPDATE


-- name: resume
-- Resumes a release. A trigger wakes its workers.
-- params: release
UPDATE awa.releases SET paused_at = NULL, paused_by = NULL, paused_reason = NULL
 WHERE release = %(release)s


-- name: paused
-- Returns the paused releases that have workers, and their queues that have no other worker.
-- bound: the paused releases, and the runtimes of the last day
-- params: stale_s (workers that have been silent longer don't count)
WITH workers AS MATERIALIZED (
    SELECT t.id, t.release, r.paused_at, r.paused_by, r.paused_reason
      FROM awa.runtimes t LEFT JOIN awa.releases r ON r.release = t.release
     WHERE t.state = 'alive' AND 'worker' = ANY (t.roles)
       AND (awa.last_seen(t.state, t.heartbeat_at, t.silent_since, t.ended_at)
            < clock_timestamp() - make_interval(secs => %(stale_s)s)) IS NOT TRUE
       AND EXISTS (SELECT FROM awa.releases p WHERE p.paused_at IS NOT NULL)
), served AS MATERIALIZED (
    SELECT o.release, o.paused_at, s.queue FROM workers o JOIN awa.served_queues() s USING (id)
     WHERE EXISTS (TABLE workers)
)
SELECT w.release, w.paused_by, w.paused_reason, count(*) AS workers,
       ARRAY(SELECT o.queue FROM served o WHERE o.release = w.release
             EXCEPT SELECT o.queue FROM served o WHERE o.paused_at IS NULL
             ORDER BY 1) AS unserved
  FROM workers w WHERE w.paused_at IS NOT NULL GROUP BY 1, 2, 3 ORDER BY 1
