-- name: active_counts
-- Returns the number of active operations by state.
-- index: the partial index of active operations
-- bound: the active operations
SELECT state, count(*) AS operations
  FROM awa.batch_operations
 WHERE state IN ('pending', 'scanning', 'running', 'paused', 'cancelling')
 GROUP BY state


-- name: events
-- Returns the events of an operation, oldest first.
-- index: batch_operation_events (operation_id, id)
-- bound: one row per transition
-- params: id
SELECT id, operation_id, at, actor, login, from_state, to_state, reason, changes, action
  FROM awa.batch_operation_events
 WHERE operation_id = %(id)s
 ORDER BY id


-- name: get
-- Returns an operation with its totals by outcome and reason, and its undos.
-- index: batch_operations and batch_operation_totals primary keys, batch_operations (undo_of)
-- bound: one operation with its reasons and undos
-- params: id
SELECT o.*, o.total_matched - o.processed - o.skipped - o.errored AS pending,
       coalesce((SELECT jsonb_object_agg(t.outcome, t.reasons)
                   FROM (SELECT outcome, jsonb_object_agg(reason, items) AS reasons
                           FROM awa.batch_operation_totals WHERE operation_id = o.id
                          GROUP BY outcome) t),
                jsonb_build_object()) AS totals,
       coalesce((SELECT jsonb_agg(
                            jsonb_build_object('id', u.id, 'state', u.state,
                                               'processed', u.processed,
                                               'total_matched', u.total_matched)
                            || jsonb_strip_nulls(jsonb_build_object('reselected',
                                                                    nullif(u.reselected, 0)))
                            ORDER BY u.submitted_at, u.id)
                   FROM awa.batch_operations u WHERE u.undo_of = o.id),
                jsonb_build_array()) AS undos
  FROM awa.batch_operations o
 WHERE o.id = %(id)s


-- name: hold
-- Locks an operation until the transaction ends. Waits for its current step.
-- params: id
-- FOR NO KEY UPDATE allows the foreign keys of items, totals and events.
SELECT o.*
  FROM awa.batch_operations o
 WHERE o.id = %(id)s
   FOR NO KEY UPDATE


-- name: list
-- Returns a page of operations, newest first.
-- index: batch_operations (submitted_at, id)
-- bound: limit rows
-- params: state (null: any), before_at and before_id (null: from the newest), limit
SELECT o.*, o.total_matched - o.processed - o.skipped - o.errored AS pending
  FROM awa.batch_operations o
 WHERE (%(state)s::text IS NULL OR o.state = %(state)s)
   AND (%(before_id)s::uuid IS NULL OR (o.submitted_at, o.id) < (%(before_at)s::timestamptz,
       %(before_id)s::uuid))
 ORDER BY o.submitted_at DESC, o.id DESC
 LIMIT %(limit)s


-- name: with_keys
-- Returns the operations that have one of these idempotency keys.
-- index: batch_operations (idempotency_key)
-- params: keys
SELECT id, idempotency_key FROM awa.batch_operations WHERE idempotency_key = ANY (%(keys)s::text[])

-- name: transition
-- Changes the state of an operation, and records the event.
-- moves: from_state -> to_state; the caller has checked that the transition is allowed
-- params: id, from_state, to_state, actor (null: session_user), reason, error (null: last_error
--         stays), runner (null: stays), final (sets finalized_at and retention_until), retention_s,
--         jobs_kept_s (null: it doesn't end its jobs), is_undoable, now (null: the clock)
-- A pause stores the previous state and the remaining wait, so that pausing doesn't bypass a rate
-- limit.
WITH moved AS (
    UPDATE awa.batch_operations o
       SET state = %(to_state)s,
           last_error = coalesce(%(error)s::text, o.last_error),
           runner_instance = coalesce(%(runner)s::uuid, o.runner_instance),
           finalized_at = CASE WHEN %(final)s THEN m.at END,
           retention_until = CASE WHEN %(final)s
               THEN m.at + make_interval(secs => %(retention_s)s::float8) END,
           undo_until = CASE WHEN %(final)s AND %(is_undoable)s AND o.processed + o.reselected > 0
               THEN least(m.at + make_interval(secs => %(retention_s)s::float8),
                          o.started_at + make_interval(secs => %(jobs_kept_s)s::float8)) END,
           wait_until = NULL,
           waits_for = NULL,
           throttle = CASE WHEN %(to_state)s = 'running' THEN o.throttle END,
           paused_from = CASE WHEN m.pauses THEN %(from_state)s END,
           paused_by = CASE WHEN m.pauses THEN m.actor END,
           paused_at = CASE WHEN m.pauses THEN m.at END,
           paused_reason = CASE WHEN m.pauses THEN %(reason)s::text END,
           updated_at = m.at
      FROM (SELECT coalesce(%(now)s::timestamptz, clock_timestamp()) AS at,
                   coalesce(%(actor)s::text, session_user) AS actor,
                   %(to_state)s = 'paused' AS pauses OFFSET 0) m
     WHERE o.id = %(id)s AND o.state = %(from_state)s
    RETURNING o.*
), noted AS (
    INSERT INTO awa.batch_operation_events (operation_id, at, actor, from_state, to_state, reason)
    SELECT id, updated_at, coalesce(%(actor)s::text, session_user), %(from_state)s, %(to_state)s,
           %(reason)s FROM moved
)
SELECT * FROM moved


-- name: in_range
-- Returns the operations whose ids lie in a range, newest first.
-- index: batch_operations primary key
-- params: low, high, limit
SELECT o.id, o.op_kind, o.state, o.submitted_at
  FROM awa.batch_operations o
 WHERE o.id BETWEEN %(low)s AND %(high)s
 ORDER BY o.submitted_at DESC
 LIMIT %(limit)s
