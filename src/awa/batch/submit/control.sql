-- name: adjust
-- Changes the rate or priority of an active operation, and records the event.
-- params: id, set_rate, max_rows_per_second (null: no limit), set_priority, priority, actor (null:
--         session_user), reason
-- A higher rate shortens the current wait. A lower one doesn't extend it, because the last chunk
-- was allowed.
WITH b AS MATERIALIZED (
    SELECT o.id, o.state, o.max_rows_per_second AS rate, o.priority, o.paced_until,
           clock_timestamp() AS at,
           CASE WHEN %(set_rate)s THEN %(max_rows_per_second)s::int
               ELSE o.max_rows_per_second END AS new_rate,
           CASE WHEN %(set_priority)s THEN %(priority)s::smallint
               ELSE o.priority END AS new_priority
      FROM awa.batch_operations o
     WHERE o.id = %(id)s
), changes AS MATERIALIZED (
    SELECT CASE WHEN b.new_rate IS DISTINCT FROM b.rate
                THEN jsonb_build_object('max_rows_per_second',
                                        jsonb_build_array(b.rate, b.new_rate)) ELSE '{}' END
        || CASE WHEN b.new_priority <> b.priority
                THEN jsonb_build_object('priority', jsonb_build_array(b.priority, b.new_priority))
                    ELSE '{}' END AS made
      FROM b
), noted AS (
    INSERT INTO awa.batch_operation_events (operation_id, at, actor, from_state, to_state, reason,
                                            changes)
    SELECT b.id, b.at, coalesce(%(actor)s::text, session_user), b.state, b.state, %(reason)s, c.made
      FROM b, changes c
     WHERE c.made <> '{}'
)
UPDATE awa.batch_operations o
   SET max_rows_per_second = b.new_rate,
       priority = b.new_priority,
       paced_until = CASE WHEN b.new_rate IS NULL THEN NULL
                          WHEN b.new_rate > b.rate
                               THEN b.at + (b.paced_until - b.at) * (b.rate::float8 / b.new_rate)
                          ELSE b.paced_until END,
       updated_at = b.at
  FROM b, changes c
 WHERE o.id = b.id AND c.made <> '{}'


-- name: hold_all
-- Holds all operations, and records the event. No row if they are held already.
-- index: batch_operation_holds (released_at IS NULL)
-- params: actor (null: session_user), reason
INSERT INTO awa.batch_operation_holds (held_by, reason)
VALUES (coalesce(%(actor)s::text, session_user), %(reason)s)
ON CONFLICT ((released_at IS NULL)) WHERE released_at IS NULL DO NOTHING
RETURNING held_at, held_by, reason


-- name: present_hold
-- Returns who holds all operations, since when and why. No row if they aren't held.
-- index: batch_operation_holds (released_at IS NULL)
SELECT held_at, held_by, reason FROM awa.batch_operation_holds WHERE released_at IS NULL


-- name: release_all
-- Releases all operations, and records the event. No row if they aren't held.
-- index: batch_operation_holds (released_at IS NULL)
-- params: actor (null: session_user), reason
UPDATE awa.batch_operation_holds
   SET released_at = clock_timestamp(),
       released_by = coalesce(%(actor)s::text, session_user),
       released_reason = %(reason)s
 WHERE released_at IS NULL
RETURNING held_at, held_by, reason, released_at, released_by, released_reason


-- name: switch_alone
-- Locks the switch that holds all operations. Waits for running steps.
-- bound: waits for the current chunk of each running operation
SELECT awa.lock_gate(awa.operations_lock(), 0, 'alone')
