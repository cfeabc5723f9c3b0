-- Which operation has its turn, and for how long an operation waits for another one.
-- batch/run/order.py begins the waits, and stores them in `waits_for`. There are two sorts:
--
--   reason       the other operation
--   (none)       is earlier in the order
--   went_first   is newer, but has gone first, and keeps its jobs even during a pause

-- Returns whether an operation has gone ahead of an older one.
-- index: overtaken_operations primary key
CREATE OR REPLACE FUNCTION awa.has_overtaken(p_operation uuid, p_older uuid) RETURNS boolean
LANGUAGE sql STABLE
    RETURN EXISTS (SELECT FROM awa.overtaken_operations overtaken
                    WHERE overtaken.operation_id = p_operation
                      AND overtaken.overtaken_id = p_older);

-- Returns whether an overtaken operation can't continue before p_operation does. If p_operation
-- waited for it in turn, they would wait forever.
-- index: batch_operations primary key
-- bound: the active operations
-- params: the `waits_for` of the operation that may be overtaken
CREATE OR REPLACE FUNCTION awa.is_held_up_by(p_waits_for jsonb, p_operation uuid) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF p_waits_for ->> 'reason' IS DISTINCT FROM 'went_first' THEN
        RETURN false;
    END IF;
    RETURN EXISTS (
        WITH RECURSIVE awaited(id) AS (
            SELECT (p_waits_for ->> 'id')::uuid
            UNION
            SELECT (SELECT (operation.waits_for ->> 'id')::uuid FROM awa.batch_operations operation
                     WHERE operation.id = awaited.id)
              FROM awaited WHERE awaited.id IS NOT NULL)
        SELECT FROM awaited WHERE awaited.id = p_operation);
END $$;

-- Returns whether the wait of an operation continues. It ends when the other operation changes its
-- state, or no longer comes first.
-- index: batch_operations primary key
-- params: the waiting operation's id, priority and `waits_for`
CREATE OR REPLACE FUNCTION awa.still_waits(p_id uuid, p_priority int, p_waits_for jsonb)
RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM awa.batch_operations other
         WHERE other.id = (p_waits_for ->> 'id')::uuid
           AND other.state = p_waits_for ->> 'state'
           AND (other.priority <= p_priority OR awa.has_overtaken(other.id, p_id))
           AND NOT awa.is_held_up_by(other.waits_for, p_id));
END $$;

-- Ends the waits for operations that have changed their state, or no longer come first.
-- index: batch_operations_waiting, and the indexes of awa.still_waits
-- bound: the operations that wait; one call of awa.still_waits for most that wait for the same one
-- The next step compares them again. An operation that is locked keeps waiting until then.
-- A wait that continues for any operation of a priority (a null ID) needs no further check, unless
-- the awaited operation waits in turn for one that went first.
CREATE OR REPLACE FUNCTION awa.end_waits() RETURNS void
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off SET enable_bitmapscan = off AS $$
BEGIN
    WITH waits AS MATERIALIZED (
        SELECT o.priority, o.waits_for, array_agg(o.id) AS ids FROM awa.batch_operations o
         WHERE o.state IN ('pending', 'running', 'paused') AND o.waits_for IS NOT NULL
         GROUP BY o.priority, o.waits_for
    ), doubtful AS MATERIALIZED (
        SELECT unnest(w.ids) AS id FROM waits w
         WHERE NOT awa.still_waits(NULL, w.priority, w.waits_for)
            OR (SELECT other.waits_for ? 'reason' FROM awa.batch_operations other
                 WHERE other.id = (w.waits_for ->> 'id')::uuid)
    )
    UPDATE awa.batch_operations b SET waits_for = NULL
     WHERE b.id = ANY (ARRAY(
           SELECT o.id FROM awa.batch_operations o
            WHERE o.id = ANY (ARRAY(SELECT id FROM doubtful))
              AND o.state IN ('pending', 'running', 'paused') AND o.waits_for IS NOT NULL
              AND NOT awa.still_waits(o.id, o.priority, o.waits_for)
              FOR NO KEY UPDATE SKIP LOCKED));
END $$;

-- Locks the operation that the runner should continue next, so that its steps never overlap. Also
-- returns whether it passes others, and the three lists of order.py's Neighbours.
-- index: batch_operations_line, batch_operations_order, the partial index of active operations,
--        batch_operations_holding, overtaken_operations_by_overtaken,
--        batch_operation_holds (released_at IS NULL)
-- bound: the operations up to the last one that has a place, or that may pass; its neighbours
-- params: only (an id, which waits neither for not_before nor for others; null: any), stepping (ids
--         whose step is still running), now (null: the clock), stopping (the kinds that may stop
--         jobs), and time_shares.py's: side_by_side (the number of places), may_pass, small_jobs,
--         used_ids and used (their times), long_ids, front (a number of operations)
-- Only the highest priority runs. Operations in progress get the places first, and the one that
-- waited longest has its turn. Waiting and paused operations don't count. Cancelled ones are ended
-- first, even while all operations are held. The state may change during the wait for the lock, but
-- a hold can't, because steps take run/switch_shared first.
-- The clock has a CTE of its own, because a volatile function would materialize the others.
-- Planning takes much longer than running it, and a function keeps its plan even behind a pooler.
CREATE OR REPLACE FUNCTION awa.next_operation(
    p_only uuid, p_stepping uuid[], p_now timestamptz, p_stopping text[], p_side_by_side int,
    p_may_pass boolean, p_small_jobs bigint, p_used_ids uuid[], p_used bigint[], p_long_ids uuid[],
    p_front int)
RETURNS TABLE (operation awa.batch_operations, has_passed boolean, earlier jsonb[], older jsonb[],
               newer jsonb[])
LANGUAGE plpgsql VOLATILE SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off SET enable_bitmapscan = off AS $$
BEGIN
    RETURN QUERY
    WITH clock AS MATERIALIZED (
        SELECT coalesce(p_now, clock_timestamp()) AS now
    ), line AS NOT MATERIALIZED (
        SELECT o.id, o.updated_at, o.submitted_at, o.priority, o.state <> 'cancelling' AS continues,
               o.state = 'pending' AS is_new,
               coalesce(o.total_matched, 0) - o.processed - o.skipped - o.errored AS jobs_left,
               o.id = coalesce(p_only, o.id) AND o.id <> ALL (p_stepping)
               AND (o.state = 'cancelling'
                    OR (coalesce(greatest(o.wait_until, o.paced_until,
                                          CASE WHEN p_only IS NULL THEN o.not_before END)
                                 <= (SELECT now FROM clock), true)
                        AND (o.waits_for IS NULL OR o.id = p_only)
                        AND NOT EXISTS (SELECT FROM awa.batch_operation_holds h
                                         WHERE h.released_at IS NULL))) AS is_due
          FROM awa.batch_operations o
         WHERE o.state IN ('pending', 'scanning', 'running', 'cancelling')
    ), placed AS MATERIALIZED (
        SELECT * FROM (SELECT * FROM line WHERE is_due
                        ORDER BY continues, priority, is_new, submitted_at, id
                        LIMIT p_side_by_side) first
         ORDER BY continues, priority
         FETCH FIRST ROW WITH TIES
    ), front AS NOT MATERIALIZED (
        SELECT * FROM line ORDER BY continues, priority, is_new, submitted_at, id
         LIMIT (SELECT p_front
                 WHERE NOT EXISTS (SELECT FROM placed WHERE id = ANY (p_long_ids)))
    ), choice AS MATERIALIZED (
        SELECT (SELECT k.id FROM placed k ORDER BY k.updated_at, k.id LIMIT 1) AS turn,
               (SELECT k.id FROM front k
                 WHERE p_may_pass AND k.is_due
                   AND (k.continues, k.priority) = (SELECT continues, priority FROM placed LIMIT 1)
                   AND k.jobs_left
                       <= greatest(p_small_jobs, (SELECT max(jobs_left) / 2 FROM placed))
                 ORDER BY k.id IN (SELECT id FROM placed),
                          p_used[array_position(p_used_ids, k.id)] NULLS FIRST,
                          k.submitted_at DESC
                 LIMIT 1) AS passing
    ), active AS NOT MATERIALIZED (
        SELECT id, op_kind, state, priority, submitted_at, hold_jobs, waits_for,
               greatest(submitted_at, not_before) AS begins_at,
               (not_before > (SELECT now FROM clock)) IS NOT TRUE AS is_due,
               jsonb_build_object('id', id, 'op_kind', op_kind, 'state', state,
                                  'priority', priority,
                                  'is_listed', coalesce(paused_from, state) = 'running',
                                  'is_requested', (approval ->> 'state' = 'requested') IS TRUE)
                   AS summary
          FROM awa.batch_operations
         WHERE state IN ('pending', 'scanning', 'running', 'paused') AND p_only IS NULL
    )
    -- Only the steps that begin an operation or change jobs have to know the neighbours. Overtaking
    -- keeps an operation from taking jobs out of a hold, which a cancellation never does.
    SELECT o, o.id <> (SELECT turn FROM choice) AS has_passed,
           ARRAY(SELECT e.summary FROM active e
                  WHERE o.state IN ('pending', 'running')
                    AND e.state <> 'paused' AND e.priority <= o.priority
                    AND e.begins_at <= greatest(o.submitted_at, o.not_before)
                    AND (e.begins_at, e.submitted_at, e.id)
                        < (greatest(o.submitted_at, o.not_before), o.submitted_at, o.id)
                    AND NOT awa.has_overtaken(o.id, e.id)
                    AND NOT awa.is_held_up_by(e.waits_for, o.id)
                  ORDER BY e.begins_at DESC, e.submitted_at DESC) AS earlier,
           ARRAY(SELECT e.summary FROM active e
                  WHERE o.hold_jobs AND o.state IN ('pending', 'running')
                    -- Naming each priority lets the index skip the newer operations.
                    AND e.priority = ANY ('{1,2,3,4}') AND e.submitted_at <= o.submitted_at
                    AND (e.submitted_at, e.id) < (o.submitted_at, o.id)
                    AND NOT awa.kind_is(e.op_kind, 'cancels')
                    AND NOT awa.has_overtaken(o.id, e.id)) AS older,
           ARRAY(SELECT e.summary || jsonb_build_object('has_overtaken', first.has_overtaken)
                   FROM (SELECT id, bool_or(has_overtaken) AS has_overtaken
                           FROM (SELECT operation_id AS id, true AS has_overtaken
                                   FROM awa.overtaken_operations WHERE overtaken_id = o.id
                                 UNION ALL
                                 SELECT e.id, false FROM active e
                                  WHERE e.hold_jobs AND e.is_due AND e.priority < o.priority
                                 UNION ALL
                                 -- Within a priority, only an operation that stops jobs goes first.
                                 SELECT e.id, false FROM active e
                                  WHERE e.is_due AND e.hold_jobs AND e.priority = o.priority
                                    AND e.op_kind = ANY (p_stopping)) candidate
                          GROUP BY id) first
                  CROSS JOIN LATERAL (SELECT * FROM active WHERE id = first.id OFFSET 0) e
                  WHERE o.state = 'running' AND NOT awa.kind_is(o.op_kind, 'cancels')
                    AND (e.submitted_at, e.id) > (o.submitted_at, o.id)
                  ORDER BY e.submitted_at) AS newer
      FROM (SELECT b FROM awa.batch_operations b
             WHERE b.id = (SELECT coalesce(passing, turn) FROM choice)
               FOR NO KEY UPDATE) locked, awa.for_chunks(locked.b) o;
END $$;
