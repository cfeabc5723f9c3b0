-- name: earlier_runtimes
-- Returns the other runtimes of a runtime's host that have been silent since it started.
-- bound: the runtimes of the last day
-- params: id
SELECT o.id, o.pid FROM awa.runtimes r JOIN awa.runtimes o ON o.host = r.host
 WHERE r.id = %(id)s AND o.state = 'alive' AND o.heartbeat_at < r.started_at


-- name: crashing_kinds
-- Returns the kinds that may crash the workers of a release, each with the queues that workers of
-- other releases serve without such crashes, and some of its jobs that have crashed alone.
-- index: crashes_by_time, and as awa.crashing_kinds
-- params: release (null: workers without one), gone
-- `has_several_causes`: one job can't have caused the kind's crashes, because a job causes at most
-- four, and runs alone in the last.
WITH kinds AS MATERIALIZED (SELECT * FROM awa.crashing_kinds(%(gone)s::uuid[]))
SELECT k.kind, k.is_proven, k.crashes, k.seen_crashes, k.failed_trials,
       extract(epoch FROM now() - k.last_trial_at)::float8 AS trial_age_s,
       (SELECT count(DISTINCT c.job_id) > 1 OR k.crashes - count(DISTINCT c.job_id) >= 4
          FROM awa.crashes c
         WHERE c.at > now() - interval '1 hour' AND c.release IS NOT DISTINCT FROM k.release
           AND k.kind = ANY (c.kinds)) AS has_several_causes,
       ARRAY(SELECT DISTINCT jsonb_object_keys(r.queues) FROM awa.runtimes r
              WHERE r.state = 'alive' AND 'worker' = ANY (r.roles)
                AND r.release IS DISTINCT FROM k.release
                AND NOT EXISTS (SELECT FROM awa.releases p
                                 WHERE p.release = r.release AND p.paused_at IS NOT NULL)
                AND NOT EXISTS (SELECT FROM kinds o WHERE o.kind = k.kind AND o.is_blamed
                                   AND o.release IS NOT DISTINCT FROM r.release))
           AS served_by_others,
       ARRAY(SELECT DISTINCT c.job_id FROM awa.crashes c
              WHERE c.at > now() - interval '10 minutes' AND c.place = 'process'
                AND c.release IS NOT DISTINCT FROM k.release AND c.kinds[1] = k.kind
                AND c.job_id IS NOT NULL LIMIT 20) AS crashed_alone
  FROM kinds k WHERE k.release IS NOT DISTINCT FROM %(release)s


-- name: note_process_crash
-- Records the crash of a process that a runtime has started for the handlers of one kind.
-- index: runtimes primary key, as awa.add_crash
-- params: id, kind, job_id (null: several jobs were running), exit_reason
SELECT awa.add_crash((clock_timestamp(), 'process', r.release, r.started_at, ARRAY[%(kind)s::text],
                      %(job_id)s::bigint, %(exit_reason)s::text)::awa.crashes)
  FROM awa.runtimes r WHERE r.id = %(id)s


-- name: has_runtime
-- Returns whether a runtime is registered in this database.
-- index: runtimes primary key
-- params: id
SELECT EXISTS (SELECT FROM awa.runtimes r WHERE r.id = %(id)s) AS has_runtime


-- name: vouch
-- Renews the heartbeats of runtimes whose process is silent, although its supervisor sees it.
-- index: runtimes primary key
-- params: ids
UPDATE awa.runtimes SET heartbeat_at = statement_timestamp(), vouched_at = statement_timestamp(),
                        silent_since = NULL
 WHERE id IN (SELECT r.id FROM awa.runtimes r WHERE r.id = ANY (%(ids)s::uuid[])
                 AND r.state = 'alive' FOR NO KEY UPDATE SKIP LOCKED)
