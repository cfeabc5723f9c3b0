-- name: account_scan
-- Adds the jobs that a scan found, and stores its position.
-- params: id, listed (rows inserted), cursor, runner
UPDATE awa.batch_operations
   SET total_matched = total_matched + %(listed)s,
       cursor = %(cursor)s,
       runner_instance = %(runner)s,
       updated_at = clock_timestamp()
 WHERE id = %(id)s


-- name: begin_scan
-- Stores the limits of a scan: the highest job id, and a snapshot.
-- params: id, cursor (the first position), now (null: the clock)
UPDATE awa.batch_operations o
   SET started_at = coalesce(%(now)s::timestamptz, clock_timestamp()),
       scan_bound = (SELECT p.last_value FROM awa.job_positions p),
       total_matched = 0,
       cursor = %(cursor)s || jsonb_build_object('seen', pg_current_snapshot()::text)
 WHERE o.id = %(id)s


-- name: by_index
-- Makes the statements of this transaction read rows in the order of an index.
-- Statistics lag behind bulk changes. The planner then expects few rows, and would read and sort
-- all of them for each page.
SELECT set_config('enable_seqscan', 'off', true), set_config('enable_bitmapscan', 'off', true),
       set_config('enable_memoize', 'off', true), set_config('jit', 'off', true)


-- name: expire
-- Deletes items of an operation, and the operation itself after the last one, unless it is being
-- undone.
-- index: batch_operations primary key and (undo_of), batch_operation_blocks primary key
-- bound: items; the operation's totals and events go with it
-- params: id (the caller has it locked), items
-- A new statement after the lock, which an undo holds until it is committed.
WITH old AS MATERIALIZED (
    SELECT o.id
      FROM awa.batch_operations o
     WHERE o.id = %(id)s
       AND NOT EXISTS (SELECT FROM awa.batch_operations u
                        WHERE u.undo_of = o.id AND u.state IN ('pending', 'scanning', 'running',
                            'paused', 'cancelling'))
), gone AS MATERIALIZED (
    SELECT coalesce(sum(awa.delete_items(old.id, %(items)s)), 0)::bigint AS items FROM old
), begun AS (
    UPDATE awa.batch_operations o
       SET purge_began_at = coalesce(o.purge_began_at, clock_timestamp())
      FROM old
     WHERE o.id = old.id AND (SELECT items FROM gone) >= %(items)s
), ended AS (
    DELETE FROM awa.batch_operations o
     USING old
     WHERE o.id = old.id AND (SELECT items FROM gone) < %(items)s
    RETURNING 1
)
SELECT (SELECT items FROM gone) AS items, (SELECT count(*) FROM ended) AS operations


-- name: expired
-- Locks the operation whose retention ended first, unless it is in use.
-- index: batch_operations (retention_until), (undo_of)
-- bound: the expired operations that are in use
-- params: before (null: what has expired), now (null: the clock)
-- Only ended operations have a retention_until. The statement run/expire checks for undos again
-- under this lock.
SELECT o.id
  FROM awa.batch_operations o
 WHERE o.state IN ('completed', 'cancelled', 'failed') AND o.retention_until IS NOT NULL
   -- An index can use the value of a subquery, but not a call of the clock.
   AND o.retention_until <= (SELECT CASE WHEN %(before)s::timestamptz IS NULL
                                         THEN coalesce(%(now)s::timestamptz, clock_timestamp())
                                         ELSE 'infinity' END)
   AND (%(before)s::timestamptz IS NULL OR o.finalized_at < %(before)s::timestamptz)
   AND NOT EXISTS (SELECT FROM awa.batch_operations u
                    WHERE u.undo_of = o.id AND u.state IN ('pending', 'scanning', 'running',
                                                           'paused', 'cancelling'))
 ORDER BY o.retention_until, o.id
 LIMIT 1
   FOR UPDATE SKIP LOCKED


-- name: latest_rate
-- Returns the jobs per second of the latest operation that nobody limited, paused or held,
-- preferably of this kind.
-- index: batch_operations (submitted_at, id), batch_operation_events (operation_id, id)
-- params: op_kind, recent (operations to consider), min_jobs
SELECT o.processed / extract(epoch FROM o.finalized_at - o.started_at)::float8 AS rate
  FROM (SELECT * FROM awa.batch_operations ORDER BY submitted_at DESC LIMIT %(recent)s) o
 WHERE o.state = 'completed' AND o.processed >= %(min_jobs)s AND o.finalized_at > o.started_at
   AND o.max_rows_per_second IS NULL
   AND NOT EXISTS (SELECT FROM awa.batch_operation_events e WHERE e.operation_id = o.id
                      AND (e.to_state = 'paused' OR e.changes ? 'max_rows_per_second'))
   AND NOT EXISTS (SELECT FROM awa.batch_operation_holds h
                    WHERE h.held_at BETWEEN o.started_at AND o.finalized_at)
 ORDER BY o.op_kind = %(op_kind)s DESC, o.submitted_at DESC
 LIMIT 1


-- name: next_due
-- Returns the seconds until the next waiting operation is due. Null if none waits, or if all are
-- held.
-- index: the partial index of active operations, batch_operation_holds (released_at IS NULL)
-- bound: the active operations
-- params: stepping (ids whose step is still running), now (null: the clock)
-- GREATEST ignores nulls, so the compared value must not be null.
SELECT extract(epoch FROM min(greatest(w.until, w.now)) - min(w.now))::float8 AS due_s
  FROM (SELECT greatest(o.wait_until, o.paced_until, o.not_before) AS until,
               coalesce(%(now)s::timestamptz, clock_timestamp()) AS now
          FROM awa.batch_operations o
         WHERE o.state IN ('pending', 'scanning', 'running') AND o.waits_for IS NULL
           AND o.id <> ALL (%(stepping)s::uuid[])) w
 WHERE w.until IS NOT NULL
   AND NOT EXISTS (SELECT FROM awa.batch_operation_holds h WHERE h.released_at IS NULL)


-- name: pause
-- Makes an operation wait, so that others run first.
-- params: id, runner, pause_s
UPDATE awa.batch_operations
   SET wait_until = clock_timestamp() + make_interval(secs => %(pause_s)s::float8),
       runner_instance = %(runner)s,
       updated_at = clock_timestamp()
 WHERE id = %(id)s AND state IN ('pending', 'scanning', 'running', 'cancelling')


-- name: switch_shared
-- Prevents changes of the switch that holds all operations, until the transaction ends.
-- bound: waits for a transaction that is changing the switch
-- Steps share this lock. A transaction that changes the switch waits for them.
SELECT awa.lock_gate(awa.operations_lock(), 0, 'shared')


-- name: publish_kinds
-- Stores the operation kinds of this version, for awa.submit_batch_operation.
-- params: names
WITH removed AS (
    DELETE FROM awa.batch_operation_kinds WHERE name <> ALL (%(names)s)
)
INSERT INTO awa.batch_operation_kinds (name) SELECT unnest(%(names)s::text[]) ON CONFLICT DO NOTHING


-- name: by_any_plan
-- Undoes run/by_index, for a statement that reads the whole backlog.
SELECT set_config('enable_seqscan', NULL, true), set_config('enable_bitmapscan', NULL, true)


-- name: conflicts
-- Returns the number of an operation's unique conflicts, or no row.
-- index: batch_operation_totals primary key
-- params: id
SELECT t.items FROM awa.batch_operation_totals t
 WHERE t.operation_id = %(id)s AND t.outcome = 'errored' AND t.reason = 'unique_conflict'


-- name: meter
-- Returns each submission and each end of an operation once. The record of a rule has neither.
-- index: the partial index of active operations, batch_operations (finalized_at), primary keys
-- bound: one operation; or the active ones, and those that ended in the last hour
-- params: id (null: all)
WITH unmetered AS MATERIALIZED (
    SELECT o.id, o.op_kind, o.state, e.is_end
      FROM awa.batch_operations o, unnest(ARRAY[false, true]) e(is_end)
     WHERE o.id = ANY (ARRAY(
               SELECT %(id)s::uuid
               UNION ALL
               SELECT id FROM awa.batch_operations
                WHERE %(id)s::uuid IS NULL
                  AND state IN ('pending', 'scanning', 'running', 'paused', 'cancelling')
               UNION ALL
               SELECT id FROM awa.batch_operations
                WHERE %(id)s::uuid IS NULL AND finalized_at > now() - interval '1 hour'))
       AND (o.finalized_at IS NOT NULL OR NOT e.is_end)
       AND (o.hold_jobs OR NOT EXISTS (SELECT FROM awa.rules r WHERE r.id = o.id OFFSET 0))
       AND NOT EXISTS (SELECT FROM awa.metered_operations m
                        WHERE m.operation_id = o.id AND m.is_end = e.is_end OFFSET 0)
       FOR NO KEY UPDATE OF o SKIP LOCKED
), metered AS (
    INSERT INTO awa.metered_operations SELECT u.id, u.is_end FROM unmetered u
    ON CONFLICT DO NOTHING RETURNING operation_id AS id, is_end
)
SELECT u.op_kind, u.state, u.is_end FROM unmetered u JOIN metered USING (id, is_end)


-- name: under_older_leader
-- Returns the first operation that waits because the leader is too old to run it: see
-- awa.for_chunks.
-- index: the partial index of active operations
-- bound: one row
SELECT o.id, leader.host, leader.pid
  FROM awa.leases lease
  JOIN awa.runtimes leader ON leader.id = lease.holder
 CROSS JOIN LATERAL (SELECT b.id FROM awa.batch_operations b
                      WHERE b.state IN ('pending', 'scanning', 'running', 'cancelling')
                      ORDER BY b.priority, b.submitted_at, b.id LIMIT 1) o
 WHERE lease.name = 'maintenance' AND lease.expires_at > clock_timestamp()
   AND leader.schema_version IS NULL
