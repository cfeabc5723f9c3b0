-- name: job_changes
-- Returns who changed this job outside of batch operations, newest first.
-- index: job_changes primary key
-- params: id, max_rows
SELECT c.at, c.change, c.actor, c.login FROM awa.job_changes c WHERE c.job_id = %(id)s
 ORDER BY c.at DESC LIMIT %(max_rows)s


-- name: job_operations
-- Returns the batch operations that included this job, newest first.
-- index: batch_operations (submitted_at, id), batch_operation_blocks primary key
-- bound: one probe for each of the newest looked_max operations; returns max_rows
-- params: id, looked_max, max_rows
SELECT o.id, o.op_kind, o.spec, o.submitted_by, o.submitted_at, o.reason, i.state AS outcome,
       i.reason AS item_reason, i.error,
       i.processed_at, awa.shown_before(i.before) AS before,
       (SELECT e.login FROM awa.batch_operation_events e WHERE e.operation_id = o.id
         ORDER BY e.id LIMIT 1) AS login
  FROM (SELECT b.* FROM awa.batch_operations b ORDER BY b.submitted_at DESC, b.id DESC
         LIMIT %(looked_max)s) o
 CROSS JOIN awa.item_of(o.id, %(id)s) i
 ORDER BY o.submitted_at DESC, o.id DESC
 LIMIT %(max_rows)s


-- name: listen
-- Subscribes to the ends of jobs. The payload is a list of ids.
LISTEN awa_ended


-- name: ping
-- Sends a message to test a listener.
-- params: message
SELECT pg_notify('awa_ended', %(message)s)


-- name: lock_buckets
-- Changes the locks that awa.is_awaited probes. Returns the new locks that were granted, a
-- transaction id assigned after that, and the id of the oldest open transaction.
-- params: lock, unlock
SELECT k.locked, k.unlocked, pg_current_xact_id()::text::bigint AS txid,
       pg_snapshot_xmin(pg_current_snapshot())::text::bigint AS oldest_txid
  FROM (SELECT ARRAY(SELECT b FROM pg_catalog.unnest(%(lock)s::int[]) b
                      WHERE pg_try_advisory_lock_shared(awa.awaited_lock(), b)) AS locked,
               ARRAY(SELECT pg_advisory_unlock_shared(awa.awaited_lock(), b)
                       FROM pg_catalog.unnest(%(unlock)s::int[]) b) AS unlocked OFFSET 0) k


-- name: awaited_jobs
-- Returns the state of each job (null: not found), and the other columns once it has ended.
-- index: the indexes of awa.find_job and awa.result_of
-- params: ids
SELECT u.id AS awaited_id, j.state AS awaited_state, e.*,
       CASE WHEN j.state = 'completed' THEN awa.result_of(u.id) END AS result
  FROM pg_catalog.unnest(%(ids)s::bigint[]) u(id)
  LEFT JOIN LATERAL (SELECT * FROM awa.find_job(u.id) LIMIT 1) j ON true
  LEFT JOIN LATERAL (SELECT j.* WHERE j.state IN ('completed', 'failed', 'cancelled')) e ON true


-- name: results
-- Returns the results of these jobs.
-- index: job_results (job_id)
-- params: ids
SELECT job_id, value FROM awa.job_results WHERE job_id = ANY (%(ids)s::bigint[])


-- name: results_expired
-- Returns whether the result of a job that completed at this time has been deleted, if it had one.
-- index: finished_jobs primary key
-- params: id, at
SELECT EXISTS (SELECT FROM awa.result_slots WHERE expired_until >= %(at)s)
   AND NOT EXISTS (SELECT FROM awa.finished_jobs WHERE job_id = %(id)s AND kept_until IS NOT NULL)


-- name: runtimes
-- Returns the main columns of some runtimes.
-- params: ids
SELECT t.id, t.host, t.pid, t.state, t.release FROM awa.known_runtimes t
 WHERE t.id = ANY (%(ids)s::uuid[])


-- name: sorted
-- Returns a page of matching jobs in the order of a column.
-- bound: all jobs of {source}, within the caller's time limit
-- params: skipped, max_rows, and the parameters of the filter
SELECT j.id, j.kind, j.queue, j.state, j.priority, j.attempt, j.max_attempts, j.tags, j.errors,
       j.run_at, j.created_at, j.ready_at, j.attempted_at, j.finalized_at, j.runtime_id, j.progress,
       unless_large(j.args, per_row) AS args, unless_large(j.metadata, per_row) AS metadata
  FROM {source} j WHERE {predicate}
 ORDER BY {order} NULLS LAST, j.id DESC OFFSET %(skipped)s LIMIT %(max_rows)s


-- name: key_holders
-- Returns the jobs that hold the concurrency key for which a job waits.
-- index: deferred_jobs and concurrency_admissions primary keys
-- bound: the admitted jobs of one key
-- params: id, limit
SELECT h.job_id FROM awa.deferred_jobs d, awa.key_holders(d.concurrency_key) h
 WHERE d.job_id = %(id)s AND h.job_id <> d.job_id
 ORDER BY h.job_id
 LIMIT %(limit)s


-- name: signals_holding_key
-- Returns the workflows that wait for a signal while they hold the key for which a job waits.
-- index: deferred_jobs primary key; the indexes of awa.signals_holding_key
-- params: id, limit
SELECT s.* FROM awa.deferred_jobs d, awa.signals_holding_key(d.concurrency_key, %(limit)s::int) s
 WHERE d.job_id = %(id)s


-- name: line_obstacles
-- Returns what the key of a job waits for: a failed job, a retry, a handler, or an operation.
-- index: deferred_jobs and finished_jobs primary keys; the indexes of awa.first_in_line
-- bound: one job
-- params: id
SELECT (SELECT f.job_id FROM awa.finished_jobs f
         WHERE f.job_id = coalesce(l.first_id, %(id)s)
           AND awa.halts_key(f.concurrency_key, f.state, f.metadata) IS TRUE) AS halted_by,
       EXISTS (SELECT FROM awa.dlq_entries q JOIN awa.finished_jobs f USING (job_id)
                WHERE q.job_id = coalesce(l.first_id, %(id)s)
                  AND awa.halts_key(f.concurrency_key, f.state, f.metadata) IS TRUE)
           AS is_dead_letter,
       (SELECT d.job_id FROM awa.deferred_jobs d
         WHERE d.job_id = l.first_id AND (d.state = 'retryable') IS TRUE) AS retried,
       coalesce((SELECT min(h.job_id) FROM awa.awaited_handlers h WHERE h.job_id = %(id)s),
                (SELECT awa.awaited_handler(l.key) FROM awa.deferred_jobs d
                  WHERE d.job_id = %(id)s
                    AND (d.state = 'available' AND d.held_by IS NULL
                         OR d.metadata ? '_awa_sequential') IS TRUE)) AS handler_of,
       awa.removal_of(l.first_id) AS operation_id
  FROM (SELECT k.key, awa.first_in_line(k.key) AS first_id
          FROM (SELECT (SELECT d.concurrency_key FROM awa.deferred_jobs d
                         WHERE d.job_id = %(id)s) OFFSET 0) k(key) OFFSET 0) l


-- name: leaves_gap
-- Returns whether later sequential jobs with the key of an ended job wait or run.
-- index: finished_jobs and concurrency_admissions primary keys, deferred_jobs_in_line
-- bound: one job
-- params: id
SELECT EXISTS (SELECT FROM awa.finished_jobs f CROSS JOIN LATERAL (
                      SELECT FROM awa.jobs_in_line d
                       WHERE d.concurrency_key = f.concurrency_key AND d.has_turn IS NULL
                         AND d.position > awa.line_position(f.job_id, f.metadata)
                       ORDER BY d.has_turn, d.position LIMIT 1) later
                WHERE f.job_id = %(id)s)
       OR EXISTS (SELECT FROM awa.finished_jobs f
                    JOIN awa.concurrency_admissions a ON a.key = f.concurrency_key
                   WHERE f.job_id = %(id)s AND a.job_id > f.job_id)


-- name: behind_halt
-- Counts the jobs that can go on without a failed job.
-- index: finished_jobs primary key; the indexes of awa.released_by
-- bound: the line
-- params: id
SELECT awa.released_by(f.concurrency_key, ARRAY[f.job_id])
  FROM awa.finished_jobs f WHERE f.job_id = %(id)s


-- name: request_stack
-- Asks a worker for the stack of a handler, and deletes old stacks.
-- bound: the requests of the last hour
-- params: id, runtime_id
WITH old AS (
    DELETE FROM awa.handler_stacks s
     WHERE s.requested_at < now() - interval '1 hour' AND s.job_id <> %(id)s
)
INSERT INTO awa.handler_stacks (job_id, runtime_id)
VALUES (%(id)s, %(runtime_id)s)
ON CONFLICT (job_id) DO UPDATE
   SET runtime_id = excluded.runtime_id,
       requested_at = excluded.requested_at, taken_at = NULL, frames = NULL
RETURNING pg_notify('awa_control', json_build_object('stacks', runtime_id)::text)


-- name: stack
-- Returns the stack that was last requested during the current attempt of a job.
-- params: id, attempted_at
SELECT s.requested_at, s.taken_at, s.frames FROM awa.handler_stacks s
 WHERE s.job_id = %(id)s AND s.requested_at >= %(attempted_at)s


-- name: cause
-- Returns the fingerprint of a job's last error.
-- bound: one call of awa.find_job
-- params: id
SELECT awa.error_fingerprint(j.errors -> -1) FROM awa.find_job(%(id)s) j WHERE j.errors <> '[]'
