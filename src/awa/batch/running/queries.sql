-- name: account_scan
-- Adds the jobs that a scan found, and stores its position.
-- params: id, listed (rows inserted), cursor, runner
-- Doesn't wait for the disk. Pages that a crash undoes are scanned again.
UPDATE awa.batch_operations
   SET total_matched = total_matched + %(listed)s,
       cursor = %(cursor)s,
       runner_instance = %(runner)s,
       updated_at = clock_timestamp()
  FROM (SELECT set_config('synchronous_commit', 'off', true) OFFSET 0) unhurried
 WHERE id = %(id)s
RETURNING id


-- name: begin_scan
-- Stores the limits of a scan: the highest job id, and a snapshot.
-- params: id, phase, now (null: the clock)
UPDATE awa.batch_operations o
   SET started_at = coalesce(%(now)s::timestamptz, clock_timestamp()),
       scan_bound = (SELECT p.last_value FROM awa.job_positions p),
       total_matched = 0,
       cursor = jsonb_build_object('phase', %(phase)s::text, 'seen', pg_current_snapshot()::text)
 WHERE o.id = %(id)s
RETURNING o.*


-- name: by_index
-- Makes the statements of this transaction read rows in the order of an index.
-- Statistics lag behind bulk changes. The planner then expects few rows, and would read and sort
-- all of them for each page.
SELECT set_config('enable_seqscan', 'off', true), set_config('enable_bitmapscan', 'off', true),
       set_config('enable_memoize', 'off', true), set_config('jit', 'off', true)


-- name: change
-- Changes the locked jobs of a chunk that still match, and records the result of every item.
-- moves: what the kind moves; items pending -> processed | skipped | errored
-- index: ready_entries (lane_id, lane_seq), deferred_jobs primary key
-- bound: the chunk that running/pick has stored
-- params: id, runner, ended (whether ended jobs were locked, too), spread_s (null: none), those of
--         the kind and the filter
-- A separate statement after the locks, so that the filter sees the current rows. The counters come
-- from the rows that this statement changes, so each item is counted once, however often a chunk is
-- repeated. Items store the old values and the new position, which an undo needs.
WITH picked AS MATERIALIZED (
    SELECT * FROM awa.picked_chunk()
), outside AS MATERIALIZED (
    SELECT awa.outside_lanes(ids, lanes) AS ids FROM picked
), deferred AS NOT MATERIALIZED (  -- as they were before the change
    SELECT k.* FROM awa.deferred_jobs k WHERE k.job_id = ANY ((SELECT ids FROM outside)::bigint[])
     ORDER BY k.job_id OFFSET 0
), stays AS MATERIALIZED (
    SELECT array_agg(d.job_id) AS ids,
           array_agg(coalesce(d.first_deferred_at, d.deferred_at)) AS since FROM deferred d
), drifted AS MATERIALIZED (  -- or skipped because of a tie
    SELECT k.id, min(k.reason) AS reason
      FROM (SELECT j.id, CASE WHEN {filter} THEN {skip_reason} ELSE 'filter_drift' END AS reason
              FROM ({rows}) j WHERE ({filter} AND {skip_reason} IS NULL) IS NOT TRUE {renamed}) k
     GROUP BY k.id
), whole AS NOT MATERIALIZED (  -- the chunk, if all its jobs are locked and still match
    SELECT * FROM picked WHERE ids = items AND NOT EXISTS (SELECT FROM drifted) OFFSET 0
), alike AS MATERIALIZED (
    {alike}
), noted_alike AS (
    UPDATE awa.pending_items i
       SET state = 'processed', before = (SELECT before FROM alike),
           processed_at = clock_timestamp(),
           lane_id = (SELECT lane_id FROM alike), slot = (SELECT slot FROM alike),
           lane_seq = (SELECT seqs FROM alike)[width_bucket(i.job_id, (SELECT items FROM picked))],
           found_seq = i.job_id
     WHERE i.ctid = ANY ((SELECT addresses FROM picked)::tid[]) AND EXISTS (SELECT FROM alike)
    RETURNING i.job_id
), chosen AS MATERIALIZED (
    SELECT c.* FROM picked p,
           awa.without_jobs(p.ids, p.lanes, p.seqs, p.slots, ARRAY(SELECT id FROM drifted)) c
     WHERE NOT EXISTS (SELECT FROM alike)
), progress AS MATERIALIZED (
    SELECT * FROM awa.progress_of(%(id)s, %(spread_s)s)
), changed AS MATERIALIZED (
    {apply}
), noted AS (
    UPDATE awa.pending_items i
       SET state = CASE o.outcome WHEN 'moved' THEN 'processed'
                        WHEN 'unique_conflict' THEN 'errored' WHEN 'too_many_tags' THEN 'errored'
                        WHEN 'not_editable' THEN 'errored' ELSE 'skipped' END,
           reason = CASE o.outcome WHEN 'moved' THEN NULL WHEN 'moved_away' THEN 'moved'
                         ELSE o.outcome END,
           error = o.detail, before = o.before, processed_at = clock_timestamp(),
           lane_id = o.lane_id, lane_seq = o.lane_seq, slot = o.slot, attempt = o.attempt,
           found_seq = nullif((SELECT awa.positions_by_item(items, ids, seqs) FROM picked)
                              [width_bucket(o.job_id, (SELECT items FROM picked))], 0),
           found_deferred_at = CASE
               WHEN o.before ->> 'state' NOT IN ('failed', 'cancelled')
                    AND o.job_id = (SELECT ids FROM stays)
                                   [width_bucket(o.job_id, (SELECT ids FROM stays))]
               THEN (SELECT since FROM stays)[width_bucket(o.job_id, (SELECT ids FROM stays))] END
      FROM (SELECT job_id, outcome, detail, before, lane_id, lane_seq, slot, attempt FROM changed
            UNION ALL
            SELECT id, reason, NULL, NULL, NULL, NULL, NULL, NULL FROM drifted
            UNION ALL
            SELECT e.job_id, e.reason, NULL, NULL, NULL, NULL, NULL, NULL
              FROM (SELECT array_agg(k.id) AS ids
                      FROM (SELECT unnest(rest) FROM picked
                            EXCEPT SELECT job_id FROM changed
                                    WHERE (SELECT cardinality(rest) > 0 FROM picked)) k(id)
                    HAVING count(*) > 0) u, awa.explain_not_waiting(u.ids) e
             -- An ended job that could not be locked is being changed by others.
             WHERE NOT (%(ended)s AND EXISTS (SELECT FROM awa.finished_jobs f
                                               WHERE f.job_id = e.job_id))) o
     -- By row address, found by a binary search. The planner has no statistics about a new
     -- operation, and may make a join by key quadratic.
     WHERE i.ctid = (SELECT addresses FROM picked)[width_bucket(o.job_id,
                                                                (SELECT items FROM picked))]
       AND i.job_id IS NOT DISTINCT FROM o.job_id
       -- An open transaction holds the job or its unique key, so the item waits for a later pass.
       AND o.outcome <> 'locked'
    RETURNING i.job_id, i.state, i.reason
)
SELECT (a.operation).*, a.locked_s, a.awaited_s, s.sums, p.taken
  FROM (SELECT coalesce(jsonb_agg(k), '[]') AS sums
          FROM (SELECT state, coalesce(reason, 'changed') AS reason, count(*) AS items,
                       max(job_id) AS last_id
                  FROM noted GROUP BY state, noted.reason
                UNION ALL
                SELECT 'processed', 'changed', count(*), max(job_id)
                  FROM noted_alike HAVING count(*) > 0) k) s,
       picked p, progress g,
       awa.account_chunk(%(id)s, %(runner)s, s.sums, p.taken, p.cursor, p.pause_s, g.spread_from) a


-- name: error_item
-- Records an item whose change always failed.
-- moves: item pending -> errored
-- bound: one item
-- params: id, job_id, reason, error, cursor, runner
WITH noted AS (
    UPDATE awa.pending_items
       SET state = 'errored', reason = %(reason)s, error = %(error)s,
           processed_at = clock_timestamp()
     WHERE operation_id = %(id)s AND job_id = %(job_id)s
    RETURNING job_id
), totals AS (
    INSERT INTO awa.batch_operation_totals AS t (operation_id, outcome, reason, items)
    SELECT %(id)s, 'errored', %(reason)s, 1 FROM noted
    ON CONFLICT (operation_id, outcome, reason) DO UPDATE SET items = t.items + 1
)
UPDATE awa.batch_operations b
   SET errored = b.errored + 1,
       last_error = format('job %%s: %%s', n.job_id, %(error)s::text),
       cursor = %(cursor)s,
       runner_instance = %(runner)s,
       wait_until = NULL,
       paced_until = transaction_timestamp()
           + make_interval(secs => 1::float8 / b.max_rows_per_second),
       updated_at = clock_timestamp()
  FROM noted n
 WHERE b.id = %(id)s
RETURNING b.*


-- name: expire
-- Deletes items of an operation, and the operation itself after the last one, unless it is being
-- undone.
-- index: batch_operations primary key and (undo_of), batch_operation_items primary key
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
), gone AS (
    DELETE FROM awa.batch_operation_items i
     USING (SELECT k.operation_id, k.job_id FROM old, awa.batch_operation_items k
             WHERE k.operation_id = old.id ORDER BY k.job_id LIMIT %(items)s) k
     WHERE i.operation_id = k.operation_id AND i.job_id = k.job_id
    RETURNING 1
), begun AS (
    UPDATE awa.batch_operations o
       SET purge_began_at = coalesce(o.purge_began_at, clock_timestamp())
      FROM old
     WHERE o.id = old.id AND (SELECT count(*) FROM gone) = %(items)s
), ended AS (
    DELETE FROM awa.batch_operations o
     USING old
     WHERE o.id = old.id AND (SELECT count(*) FROM gone) < %(items)s
    RETURNING 1
)
SELECT (SELECT count(*) FROM gone) AS items, (SELECT count(*) FROM ended) AS operations


-- name: expired
-- Locks the operation whose retention ended first, unless it is in use.
-- index: batch_operations (retention_until), (undo_of)
-- bound: the expired operations that are in use
-- params: before (null: what has expired), now (null: the clock)
-- Only ended operations have a retention_until. The statement running/expire checks for undos again
-- under this lock.
SELECT o.id
  FROM awa.batch_operations o
 WHERE o.state IN ('completed', 'cancelled', 'failed') AND o.retention_until IS NOT NULL
   AND CASE WHEN %(before)s::timestamptz IS NULL
            THEN o.retention_until <= coalesce(%(now)s::timestamptz, clock_timestamp())
            ELSE o.finalized_at < %(before)s::timestamptz END
   AND NOT EXISTS (SELECT FROM awa.batch_operations u
                    WHERE u.undo_of = o.id AND u.state IN ('pending', 'scanning', 'running',
                                                           'paused', 'cancelling'))
 ORDER BY o.retention_until, o.id
 LIMIT 1
   FOR UPDATE SKIP LOCKED


-- name: first_pending
-- Returns the first item of the next chunk.
-- bound: the items with a result that a later pass has to skip
-- params: id, after (job id)
SELECT i.job_id
  FROM awa.batch_operation_items i
 WHERE i.operation_id = %(id)s AND i.job_id > %(after)s AND i.state = 'pending'
 ORDER BY i.job_id
 LIMIT 1


-- name: give_way
-- Waits until the last chunk is on disk, if other sessions are waiting for the disk.
-- bound: the sessions of the server
-- Their commits have to write the chunk's log records too. A message in the log makes this commit
-- wait for all earlier records. Server versions spell the wait events differently, and those of
-- other roles are hidden.
SELECT CASE WHEN EXISTS (SELECT FROM pg_stat_activity a
                          WHERE a.backend_type = 'client backend' AND a.pid <> pg_backend_pid()
                            AND upper(a.wait_event) IN ('WALSYNC', 'WALWRITE', 'WALINITSYNC',
                                                        'WALINITWRITE'))
            THEN pg_logical_emit_message(true, 'awa', '') END IS NOT NULL AS gave_way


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


-- name: next
-- Locks the operation that the runner should continue next, so that its steps never overlap. Also
-- returns whether it passes others, and the operations ahead of it, the nearest first.
-- index: the partial index of active operations, batch_operation_holds (released_at IS NULL)
-- bound: the active operations
-- params: only (an id, which waits neither for not_before nor for others; null: any), stepping (ids
--         whose step is still running), now (null: the clock), and those of turns.py: side_by_side
--         (the number of places), may_pass, small_jobs, used_ids and used (their times)
-- Only the highest priority runs. Operations in progress get the places first, and the one that
-- waited longest has its turn. Waiting and paused operations don't count. Cancelled ones are ended
-- first, even while all operations are held. The state may change during the wait for the lock, but
-- a hold can't, because steps take running/switch_shared first.
WITH due AS (
    SELECT o.id, o.updated_at, o.submitted_at,
           coalesce(o.total_matched, 0) - o.processed - o.skipped - o.errored AS jobs_left,
           row_number() OVER (ORDER BY o.state = 'cancelling' DESC, o.priority, o.state = 'pending',
                                       o.submitted_at, o.id) <= %(side_by_side)s AS has_place
      FROM awa.batch_operations o
     WHERE o.state IN ('pending', 'scanning', 'running', 'cancelling')
       AND o.id = coalesce(%(only)s::uuid, o.id) AND o.id <> ALL (%(stepping)s::uuid[])
       AND (o.state = 'cancelling'
            OR (coalesce(greatest(o.wait_until, o.paced_until,
                                  CASE WHEN %(only)s::uuid IS NULL THEN o.not_before END)
                         <= coalesce(%(now)s::timestamptz, clock_timestamp()), true)
                AND (o.waits_for IS NULL OR o.id = %(only)s::uuid)
                AND NOT EXISTS (SELECT FROM awa.batch_operation_holds h
                                 WHERE h.released_at IS NULL)))
     ORDER BY o.state = 'cancelling' DESC, o.priority
     FETCH FIRST ROW WITH TIES
), choice AS MATERIALIZED (
    SELECT (SELECT k.id FROM due k WHERE k.has_place ORDER BY k.updated_at, k.id LIMIT 1) AS turn,
           (SELECT k.id FROM due k
             WHERE %(may_pass)s AND k.jobs_left <= greatest(
                       %(small_jobs)s, (SELECT max(p.jobs_left) / 2 FROM due p WHERE p.has_place))
             ORDER BY k.has_place,
                      (%(used)s::bigint[])[array_position(%(used_ids)s::uuid[], k.id)] NULLS FIRST,
                      k.submitted_at DESC
             LIMIT 1) AS passing
)
SELECT o.*, o.id <> (SELECT turn FROM choice) AS has_passed,
       ARRAY(SELECT jsonb_build_object('id', e.id, 'op_kind', e.op_kind, 'state', e.state,
                        'is_requested', (e.approval ->> 'state' = 'requested') IS TRUE)
               FROM awa.batch_operations e
              WHERE e.state IN ('pending', 'scanning', 'running') AND e.priority <= o.priority
                AND (greatest(e.submitted_at, e.not_before), e.submitted_at, e.id)
                    < (greatest(o.submitted_at, o.not_before), o.submitted_at, o.id)
                AND %(only)s::uuid IS NULL
              ORDER BY greatest(e.submitted_at, e.not_before) DESC, e.submitted_at DESC) AS earlier
  FROM (SELECT b FROM awa.batch_operations b
         WHERE b.id = (SELECT coalesce(passing, turn) FROM choice)
           FOR NO KEY UPDATE) locked, awa.for_chunks(locked.b) o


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


-- name: none_alike
-- Takes the place of relocate_alike for kinds that return a row for each job.
SELECT NULL::bigint[] AS seqs, NULL::int AS lane_id, NULL::smallint AS slot, NULL::jsonb AS before
 WHERE false


-- name: pause
-- Makes an operation wait, so that others run first.
-- params: id, runner, pause_s
UPDATE awa.batch_operations
   SET wait_until = clock_timestamp() + make_interval(secs => %(pause_s)s::float8),
       runner_instance = %(runner)s,
       updated_at = clock_timestamp()
 WHERE id = %(id)s AND state IN ('pending', 'scanning', 'running', 'cancelling')
RETURNING id


-- name: pick
-- Locks the jobs of the next chunk: see awa.pick_chunk.
-- The commit doesn't wait for the disk: a crash undoes the whole chunk.
SELECT set_config('synchronous_commit', 'off', true),
       awa.pick_chunk(%(id)s, %(cursor)s, %(walk)s, %(rows)s, %(ended)s, %(pause_s)s)


-- name: switch_shared
-- Prevents changes of the switch that holds all operations, until the transaction ends.
-- bound: waits for a transaction that is changing the switch
-- Steps share this lock. A transaction that changes the switch waits for them.
SELECT awa.lock_gate(4719, 0, 'shared')


-- name: publish_kinds
-- Stores the operation kinds of this version, for awa.submit_batch_operation.
-- params: names
WITH removed AS (
    DELETE FROM awa.batch_operation_kinds WHERE name <> ALL (%(names)s)
)
INSERT INTO awa.batch_operation_kinds (name) SELECT unnest(%(names)s::text[]) ON CONFLICT DO NOTHING


-- name: by_any_plan
-- Undoes running/by_index, for a statement that reads the whole backlog.
SELECT set_config('enable_seqscan', NULL, true), set_config('enable_bitmapscan', NULL, true)
