-- name: anything_parked
-- Returns whether a job waits for its concurrency key.
-- index: deferred_jobs (queue, job_id) where they are parked
SELECT EXISTS (SELECT FROM awa.parked_jobs) AS parked


-- name: forget_runtimes
-- Deletes runtimes that ended long ago and have no open attempts.
-- moves: deletes rows of awa.runtimes; a trigger copies workers to awa.past_runtimes
-- index: runtimes_ended
-- bound: limit rows
-- params: keep_s, limit, now (null: the clock)
-- The rescue finds attempts through the runtime's row, so the row stays until all are ended.
DELETE FROM awa.runtimes r
 WHERE r.id = ANY (ARRAY(
        SELECT k.id FROM awa.runtimes k
         WHERE k.state <> 'alive' AND k.settled
           AND k.ended_at < coalesce(%(now)s::timestamptz,
                                     now()) - make_interval(secs => %(keep_s)s)
         ORDER BY k.ended_at LIMIT %(limit)s FOR UPDATE SKIP LOCKED))


-- name: forget_past_runtimes
-- Deletes the runtimes that no job refers to any more, and the releases that have none left.
-- moves: deletes rows of awa.past_runtimes and awa.releases
-- index: past_runtimes (ended_at) and (release), runtimes_by_release, finished_jobs (finalized_at)
-- bound: limit rows, and the releases
-- params: limit, now (null: the clock)
-- Dead letters and jobs with `keep` can stay for any time, so the oldest ended job decides as well.
-- A job can end after its runtime, for example when it is cancelled while it waits for a retry.
WITH unused AS (
    DELETE FROM awa.releases r
     WHERE r.release IN (
           SELECT k.release FROM awa.releases k
            WHERE k.paused_at IS NULL
              -- Runtimes are deleted oldest first, so a later deploy still has its runtimes.
              AND (k.deployed_at > (SELECT min(o.ended_at) FROM awa.past_runtimes o)) IS NOT TRUE
              -- The range and the order keep the planner from reading all runtimes.
              AND k.release IS DISTINCT FROM (SELECT t.release FROM awa.known_runtimes t
                                               WHERE t.release >= k.release
                                               ORDER BY t.release LIMIT 1)
              FOR UPDATE SKIP LOCKED)
)
DELETE FROM awa.past_runtimes p
 WHERE p.id = ANY (ARRAY(
       SELECT k.id FROM awa.past_runtimes k
        WHERE k.ended_at < least(coalesce(%(now)s::timestamptz, now()),
                                 (SELECT min(f.finalized_at) FROM awa.finished_jobs f))
                           - make_interval(secs => (SELECT greatest(awa.deletion_age_s('completed'),
                                                                    awa.deletion_age_s('failed'))))
        ORDER BY k.ended_at LIMIT %(limit)s FOR UPDATE SKIP LOCKED))


-- name: forget_sessions
-- Deletes expired browser sessions.
-- moves: deletes rows of awa.http_sessions
-- index: http_sessions (expires_at)
-- bound: limit rows
-- params: limit, now (null: the clock)
-- FOR UPDATE would need the right to update sessions, which no role has.
DELETE FROM awa.http_sessions s
 USING (SELECT k.digest FROM awa.http_sessions k
         WHERE k.expires_at <= coalesce(%(now)s::timestamptz, now())
         ORDER BY k.expires_at LIMIT %(limit)s) old
 WHERE s.digest = old.digest


-- name: promotion_due
-- Returns whether a deferred job is due. Checked first, because writing costs a transaction id.
-- index: deferred_jobs (run_at, job_id)
-- params: now (null: the clock)
SELECT EXISTS (SELECT FROM awa.deferred_jobs WHERE run_at <= coalesce(%(now)s::timestamptz, now())
                 AND state IN ('scheduled', 'retryable')) AS due


-- name: count_pending_hooks
-- Returns the number of pending on_failed hooks, up to a limit.
-- index: owed_follow_ups, from its beginning
-- bound: limit rows
-- params: limit
SELECT count(*) AS owed FROM (SELECT FROM awa.owed_follow_ups LIMIT %(limit)s) o


-- name: delete_expired_hooks
-- Deletes on_failed hooks that have been pending too long.
-- moves: deletes rows of awa.owed_follow_ups
-- index: owed_follow_ups (owed_at)
-- bound: limit rows
-- params: keep_s, limit, now (null: the clock)
DELETE FROM awa.owed_follow_ups o
 USING (SELECT k.id FROM awa.owed_follow_ups k
         WHERE k.owed_at < coalesce(%(now)s::timestamptz, now()) - make_interval(secs => %(keep_s)s)
         ORDER BY k.owed_at LIMIT %(limit)s FOR UPDATE SKIP LOCKED) old
 WHERE o.id = old.id


-- name: rescued_jobs
-- Returns the jobs that awa.rescue has named and counted in this transaction.
SELECT nullif(current_setting('awa.rescued_jobs', true), '')::jsonb AS named,
       nullif(current_setting('awa.rescued_counts', true), '')::jsonb AS counts


-- name: release_kept_keys
-- Releases the unique keys of deleted jobs whose period has ended.
-- index: kept_unique_keys (kept_until), unique_keys primary key
-- bound: max_rows
-- params: max_rows, now (null: the database's clock)
WITH ended AS (
    DELETE FROM awa.kept_unique_keys p
     WHERE p.job_id = ANY (ARRAY(SELECT o.job_id FROM awa.kept_unique_keys o
                                  WHERE o.kept_until <= coalesce(%(now)s::timestamptz, now())
                                  ORDER BY o.kept_until LIMIT %(max_rows)s FOR UPDATE SKIP LOCKED))
    RETURNING p.key, p.job_id
)
DELETE FROM awa.unique_keys k USING ended e WHERE k.key = e.key AND k.job_id = e.job_id


-- name: mark_kept_letters
-- Takes dead letters that have outlived the retention of failed jobs out of finished_jobs_expiring.
-- index: finished_jobs_expiring, dlq_entries primary key
-- bound: max_rows, the oldest first
-- params: keep_s, max_rows, now (null: the database's clock)
UPDATE awa.finished_jobs f SET kept_as_letter = true
 WHERE f.job_id = ANY (ARRAY(
       SELECT k.job_id
         FROM (SELECT o.job_id FROM awa.finished_jobs o
                WHERE o.state <> 'completed' AND o.kept_as_letter IS NULL
                  AND o.finalized_at < coalesce(%(now)s::timestamptz, now())
                                       - make_interval(secs => %(keep_s)s::float8)
                  AND awa.halts_key(o.concurrency_key, o.state, o.metadata) IS NOT TRUE
                ORDER BY o.finalized_at LIMIT %(max_rows)s FOR UPDATE SKIP LOCKED) k
        WHERE EXISTS (SELECT FROM awa.dlq_entries d WHERE d.job_id = k.job_id OFFSET 0)))


-- name: retain_finished
-- Deletes ended jobs after their retention. Dead letters have a retention of their own.
-- moves: failed | cancelled | completed -> gone
-- index: finished_jobs_completed, finished_jobs_expiring; job_results primary key
-- bound: max_rows, the oldest of each kind first
-- params: keep_s, completed_keep_s, max_rows, now (null: the database's clock)
WITH recorded AS (
    SELECT f.job_id FROM awa.finished_jobs f
     WHERE f.state = 'completed' AND f.kept_until IS NULL
       AND f.finalized_at < coalesce(%(now)s::timestamptz,
                                     now()) - make_interval(secs => %(completed_keep_s)s::float8)
     ORDER BY f.kept_until, f.finalized_at LIMIT %(max_rows)s FOR UPDATE SKIP LOCKED
), kept AS (
    SELECT f.job_id FROM awa.finished_jobs f
     WHERE f.state = 'completed' AND f.kept_until < coalesce(%(now)s::timestamptz, now())
       AND f.finalized_at < coalesce(%(now)s::timestamptz,
                                     now()) - make_interval(secs => %(completed_keep_s)s::float8)
     ORDER BY f.kept_until LIMIT %(max_rows)s FOR UPDATE SKIP LOCKED
), others AS (
    SELECT f.job_id FROM awa.finished_jobs f
     WHERE f.state <> 'completed' AND f.kept_as_letter IS NULL
       AND f.finalized_at < coalesce(%(now)s::timestamptz,
                                     now()) - make_interval(secs => %(keep_s)s::float8)
       AND NOT EXISTS (SELECT FROM awa.dlq_entries d WHERE d.job_id = f.job_id OFFSET 0)
       AND awa.halts_key(f.concurrency_key, f.state, f.metadata) IS NOT TRUE
     ORDER BY f.finalized_at LIMIT %(max_rows)s FOR UPDATE SKIP LOCKED
), deleted AS MATERIALIZED (
    DELETE FROM awa.finished_jobs f
     WHERE f.job_id = ANY (ARRAY(SELECT r.job_id FROM recorded r
                                 UNION ALL SELECT l.job_id FROM kept l
                                 UNION ALL SELECT o.job_id FROM others o
                                 LIMIT %(max_rows)s))
    RETURNING f.job_id, f.unique_key, f.queue, f.state, f.parent_step, f.kept_until, f.finalized_at,
              CASE WHEN f.parent_step IS NOT NULL THEN f.errors -> -1 END AS error
), results AS (
    DELETE FROM awa.job_results r
     WHERE r.slot = -1
       AND r.job_id = ANY (ARRAY(SELECT g.job_id FROM deleted g WHERE g.kept_until IS NOT NULL))
), relatives AS MATERIALIZED (
    SELECT awa.forget_deleted(array_agg(g.job_id), array_agg(g.parent_step), array_agg(g.state),
                              array_agg(g.error)) FROM deleted g HAVING count(*) > 0
), keys AS MATERIALIZED (
    SELECT awa.follow_keys(array_agg(g.job_id), array_agg(g.unique_key), array_agg(g.queue),
                           array_agg(g.state),
                           array_agg('gone'::text))
      FROM deleted g WHERE g.unique_key IS NOT NULL HAVING count(*) > 0
), horizon AS MATERIALIZED (
    SELECT awa.advance_retention_horizon(max(g.finalized_at))
      FROM deleted g WHERE g.state = 'completed' HAVING count(*) > 0
)
SELECT count(*)
  FROM deleted LEFT JOIN keys ON true LEFT JOIN relatives ON true LEFT JOIN horizon ON true


-- name: record_kinds
-- Stores the kinds that a runtime can run.
-- params: id, kinds
UPDATE awa.runtimes r SET kinds = %(kinds)s::text[] WHERE r.id = %(id)s


-- name: ring
-- Returns the state of the ring.
SELECT current_slot, slots, opened_at, trusted_from FROM awa.ring


-- name: record_retention
-- Stores the retention of completed jobs with which the ring rotates.
-- params: keep_s
INSERT INTO awa.ring_retention (keep_s)
SELECT %(keep_s)s::float8 EXCEPT SELECT k.keep_s FROM awa.ring_retention k
    ON CONFLICT (one) DO UPDATE SET keep_s = excluded.keep_s


-- name: record_on_failed
-- Stores the kinds for which a runtime has on_failed hooks.
-- params: id, kinds
UPDATE awa.runtimes r SET on_failed = %(kinds)s::text[] WHERE r.id = %(id)s
    AND r.on_failed IS DISTINCT FROM %(kinds)s::text[]


-- name: unknown_kinds
-- Returns the kinds of jobs that were returned because a worker didn't know them: the number of
-- jobs, when they started waiting, and how many of the queue's workers know the kind.
-- index: as awa.unknown_kinds
-- bound: max_kinds, and count_max jobs of each
-- params: max_kinds, count_max
SELECT u.queue, u.kind, u.workers, u.knowing, w.jobs, w.since, w.argument
  FROM awa.unknown_kinds(%(max_kinds)s) u
 CROSS JOIN LATERAL (
       SELECT count(*) AS jobs, min((k.errors -> -1 ->> 'at')::timestamptz) AS since,
              mode() WITHIN GROUP (ORDER BY k.errors -> -1 -> 'arguments' ->> 0) AS argument
         FROM (SELECT d.errors FROM awa.deferred_jobs d
                WHERE d.queue = u.queue AND d.kind = u.kind AND d.unknown_until = d.run_at
                ORDER BY d.job_id LIMIT %(count_max)s) k) w
 WHERE w.jobs > 0  -- the function has a newer snapshot than this statement
 ORDER BY u.queue, u.kind


-- name: take_pending_hooks
-- Takes the oldest pending on_failed hooks of these kinds, and deletes their records. A hook waits
-- while the handler of its job still runs.
-- moves: deletes rows of awa.owed_follow_ups
-- index: owed_follow_ups (kind, id) and primary key
-- bound: `limit` rows; skips rows that are locked by other transactions
-- params: kinds, limit
DELETE FROM awa.owed_follow_ups o
 USING (SELECT k.id FROM awa.owed_follow_ups k WHERE k.kind = ANY (%(kinds)b::text[])
           AND k.job_id <> ALL ((SELECT awa.delayed_jobs())::bigint[])
         ORDER BY k.id LIMIT %(limit)s FOR UPDATE SKIP LOCKED) locked
 WHERE o.id = locked.id
RETURNING o.id AS owed_id, o.job_id AS id, o.kind, o.queue, 'failed' AS state, o.priority,
          o.attempt, o.max_attempts, o.args::text AS args, o.tags,
          o.metadata, o.errors, o.progress, o.run_at, o.created_at, o.attempted_at, o.finalized_at


-- name: note_lost_follow_ups
-- Adds a line to the last traceback of a job, unless it has been retried since it failed.
-- index: finished_jobs primary key
-- params: id, failed_at, note
UPDATE awa.finished_jobs f
   SET errors = jsonb_set(f.errors, '{-1}', f.errors -> -1 || jsonb_build_object(
           'traceback', concat_ws(chr(10), f.errors -> -1 ->> 'traceback', %(note)s::text),
           'lost_follow_ups', true))
 WHERE f.job_id = %(id)s AND f.finalized_at = %(failed_at)s AND f.errors -> -1 IS NOT NULL


-- name: mark_positions
-- Returns the last position, a new mark, and whether all transactions up to a mark have ended.
-- params: mark (a transaction ID, or null)
-- A mark in the future is from before a restore.
SELECT coalesce(pg_sequence_last_value('awa.job_positions'), 0) AS last_position,
       pg_current_xact_id()::text AS mark,
       (%(mark)s::xid8 BETWEEN pg_snapshot_xmin(pg_current_snapshot()) AND pg_current_xact_id())
           IS NOT TRUE AS has_ended
