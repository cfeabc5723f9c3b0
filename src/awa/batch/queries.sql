-- name: active_counts
-- Returns the number of active operations by state.
-- index: the partial index of active operations
-- bound: the active operations
SELECT state, count(*) AS operations
  FROM awa.batch_operations
 WHERE state IN ('pending', 'scanning', 'running', 'paused', 'cancelling')
 GROUP BY state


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
RETURNING o.id


-- name: bounds
-- Sets a time limit for the statements of this transaction.
-- params: statement_ms
SELECT set_config('statement_timeout', %(statement_ms)s::text, true)


-- name: by_idempotency_key
-- Returns the operation with this idempotency key, and whether it is the same request.
-- index: batch_operations (idempotency_key)
-- params: idempotency_key, op_kind, filter, spec
SELECT id, op_kind = %(op_kind)s AND filter = awa.short_filter(%(filter)s::jsonb)
           AND spec = %(spec)s::jsonb AS same
  FROM awa.batch_operations
 WHERE idempotency_key = %(idempotency_key)s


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
       coalesce((SELECT jsonb_agg(jsonb_build_object('id', u.id, 'state', u.state, 'total_matched',
                                                     u.total_matched,
                                                     'processed', u.processed)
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


-- name: hold_all
-- Holds all operations, and records the event. No row if they are held already.
-- index: batch_operation_holds (released_at IS NULL)
-- params: actor (null: session_user), reason
INSERT INTO awa.batch_operation_holds (held_by, reason)
VALUES (coalesce(%(actor)s::text, session_user), %(reason)s)
ON CONFLICT ((released_at IS NULL)) WHERE released_at IS NULL DO NOTHING
RETURNING held_at, held_by, reason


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


-- name: plan_readable
-- Returns whether this role may read the key that signs plan tokens.
SELECT has_table_privilege('awa.plan_secret', 'SELECT') AS readable


-- name: plan_secret
-- Returns the key that signs plan tokens, and the database's time.
SELECT secret, clock_timestamp() AS now FROM awa.plan_secret


-- name: present_hold
-- Returns who holds all operations, since when and why. No row if they aren't held.
-- index: batch_operation_holds (released_at IS NULL)
SELECT held_at, held_by, reason FROM awa.batch_operation_holds WHERE released_at IS NULL


-- name: preview_counts
-- Counts the eligible jobs, and those that need no change, in total and by queue, kind, state and
-- priority. Also returns their bound, and counts them by the ties that they may have: {hints} has a
-- bit for each group of cases.
-- index: that of {jobs}: awa.waiting_jobs to find jobs by their ids, awa.waiting_backlog to walk
--         through all
-- bound: the backlog
-- params: those of the filter and of the kind
SELECT CASE WHEN grouping(g.queue) = 0 THEN 'queue' WHEN grouping(g.kind) = 0 THEN 'kind'
            WHEN grouping(g.state) = 0 THEN 'state' WHEN grouping(g.priority) = 0 THEN 'priority'
            WHEN grouping(g.hints) = 0 THEN 'hints' ELSE 'all' END AS dimension,
       coalesce(g.queue, g.kind, g.state, g.priority::text, g.hints::text, '') AS value,
       coalesce(sum(g.jobs), 0)::bigint AS jobs, coalesce(sum(g.noop), 0)::bigint AS noop,
       coalesce(max(g.last_id), 0) AS last_id, nullif(max(g.last_at), '-infinity') AS last_at
  FROM (SELECT j.queue, j.kind, j.state, j.priority, {hints} AS hints, count(*) AS jobs,
               count(*) FILTER (WHERE {unchanged}) AS noop, max(j.id) AS last_id,
               max({since}) AS last_at
          FROM (SELECT * FROM {jobs} j WHERE {filter} OFFSET 0) j
         GROUP BY 1, 2, 3, 4, 5) g
 GROUP BY GROUPING SETS ((), (g.queue), (g.kind), (g.state), (g.priority), (g.hints))
 ORDER BY dimension, jobs DESC, value


-- name: preview_ineligible
-- Counts the matching jobs that aren't eligible, by state.
-- index: that of awa.jobs
-- bound: all jobs stored; the caller sets a short statement timeout
-- params: eligible (states), letters (whether the kind changes dead letters), and those of the
--         filter
SELECT CASE WHEN j.state = ANY (%(eligible)s::text[]) AND NOT %(letters)s THEN 'dead_letter'
            ELSE j.state END AS state, count(*) AS jobs
  FROM awa.jobs j
 WHERE {filter} AND (j.state <> ALL (%(eligible)s::text[]) OR j.state = 'failed'
           AND %(letters)s <> EXISTS (SELECT FROM awa.dlq_entries q WHERE q.job_id = j.id))
 GROUP BY j.state
 ORDER BY j.state


-- name: publish_kinds
-- Stores the operation kinds of this version, for awa.submit_batch_operation.
-- params: names
WITH removed AS (
    DELETE FROM awa.batch_operation_kinds WHERE name <> ALL (%(names)s)
)
INSERT INTO awa.batch_operation_kinds (name) SELECT unnest(%(names)s::text[]) ON CONFLICT DO NOTHING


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


-- name: submit
-- Stores an operation and its first event.
-- index: batch_operations (idempotency_key)
-- params: op_kind, filter, spec, actor (null: the database's session_user), reason, priority,
--         max_rows_per_second, idempotency_key, not_before, max_jobs, undo_of, trial (null: none);
--         hold_jobs; new_id and submitted_at, which the parts of a fleet's operation share (or null)
-- Returns no row if the id or the idempotency key was used before.
WITH submitted AS (
    INSERT INTO awa.batch_operations
           (op_kind, filter, spec, submitted_by, reason, priority, max_rows_per_second,
            idempotency_key,
            not_before, max_jobs, undo_of, hold_jobs, trial, id, submitted_at)
    VALUES (%(op_kind)s, %(filter)s, %(spec)s, coalesce(%(actor)s::text, session_user), %(reason)s,
            %(priority)s,
            %(max_rows_per_second)s, %(idempotency_key)s, %(not_before)s, %(max_jobs)s, %(undo_of)s,
            %(hold_jobs)s, %(trial)s::jsonb, coalesce(%(new_id)s::uuid, gen_random_uuid()),
            coalesce(%(submitted_at)s::timestamptz, clock_timestamp()))
    ON CONFLICT DO NOTHING
    RETURNING id, submitted_by, reason
), noted AS (
    INSERT INTO awa.batch_operation_events (operation_id, actor, to_state, reason)
    SELECT id, submitted_by, 'pending', reason FROM submitted
)
SELECT id FROM submitted


-- name: submitted_with
-- Returns the operation with this idempotency key.
-- index: batch_operations (idempotency_key)
-- params: idempotency_key
SELECT id FROM awa.batch_operations WHERE idempotency_key = %(idempotency_key)s


-- name: switch_alone
-- Locks the switch that holds all operations. Waits for running steps.
-- bound: waits for the current chunk of each running operation
SELECT awa.lock_gate(4719, 0, 'alone')


-- name: transition
-- Changes the state of an operation, and records the event.
-- moves: from_state -> to_state; the caller has checked that the transition is allowed
-- params: id, from_state, to_state, actor (null: session_user), reason, error (null: last_error
--         stays), runner (null: stays), final (sets finalized_at and retention_until), retention_s,
--         now (null: the clock)
-- Waits for the disk, including earlier chunks, so an ended operation survives a crash. A pause
-- stores the previous state and the remaining wait, so that pausing doesn't bypass a rate limit.
WITH moved AS (
    UPDATE awa.batch_operations o
       SET state = %(to_state)s,
           last_error = coalesce(%(error)s::text, o.last_error),
           runner_instance = coalesce(%(runner)s::uuid, o.runner_instance),
           finalized_at = CASE WHEN %(final)s THEN m.at END,
           retention_until = CASE WHEN %(final)s
               THEN m.at + make_interval(secs => %(retention_s)s::float8) END,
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
                   %(to_state)s = 'paused' AS pauses,
                   set_config('synchronous_commit', NULL, true) OFFSET 0) m
     WHERE o.id = %(id)s AND o.state = %(from_state)s
    RETURNING o.*
), noted AS (
    INSERT INTO awa.batch_operation_events (operation_id, at, actor, from_state, to_state, reason)
    SELECT id, updated_at, coalesce(%(actor)s::text, session_user), %(from_state)s, %(to_state)s,
           %(reason)s FROM moved
)
SELECT * FROM moved
