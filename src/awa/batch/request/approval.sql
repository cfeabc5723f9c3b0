-- name: approval_policy
-- Returns the policy, or no row if it is off.
SELECT irreversible, kinds, more_than, expiry_seconds, trusted_roles, at, login, reason
  FROM awa.approval_policy()


-- name: at_gates
-- Returns the operations that wait for an approval, or whose trial has failed, stalls or is paused.
-- index: the partial index of active operations
-- bound: the active operations; returns 20
SELECT o.id, o.op_kind, o.spec, o.state, o.paused_reason, o.approval, o.trial - 'sample' AS trial
  FROM awa.batch_operations o
 WHERE o.state IN ('pending', 'running', 'paused')
   AND (o.approval ->> 'state' = 'requested' OR o.trial ->> 'state' = 'failed'
        OR o.trial @> '{"state": "watching", "stalled": true}'
        OR o.state = 'paused' AND o.trial ->> 'state' IN ('sampling', 'watching'))
 ORDER BY o.submitted_at
 LIMIT 20


-- name: may_answer
-- Returns whether the database role may approve and reject operations.
SELECT has_table_privilege('awa.batch_operations', 'UPDATE')


-- name: set_policy
-- Puts a new policy in force, if the role owns the schema.
-- params: irreversible, kinds, more_than, expiry_seconds, trusted_roles, reason
INSERT INTO awa.approval_policies
       (irreversible, kinds, more_than, expiry_seconds, trusted_roles, reason)
VALUES (%(irreversible)s, %(kinds)s::text[], %(more_than)s, %(expiry_seconds)s,
        %(trusted_roles)s::text[], %(reason)s)


-- name: store_trial
-- Stores the progress of a locked operation's trial, and records an event.
-- params: id; changes (of the document); cursor (null: stays); wait_s (null: none); action (null:
--         no event), actor (null: session_user) and reason
WITH stored AS (
    UPDATE awa.batch_operations o
       SET trial = o.trial || %(changes)s::jsonb, cursor = coalesce(%(cursor)s::jsonb, o.cursor),
           wait_until = clock_timestamp() + make_interval(secs => %(wait_s)s::float8),
           updated_at = clock_timestamp()
     WHERE o.id = %(id)s
    RETURNING o.*
), noted AS (
    INSERT INTO awa.batch_operation_events
           (operation_id, action, actor, from_state, to_state, reason)
    SELECT s.id, %(action)s, coalesce(%(actor)s::text, session_user), s.state, s.state, %(reason)s
      FROM stored s WHERE %(action)s::text IS NOT NULL
)
SELECT * FROM stored


-- name: unknown_role
-- Returns a name for which no role exists, or null.
-- params: trusted_roles
SELECT min(n) FROM unnest(%(trusted_roles)s::text[]) n
 WHERE NOT EXISTS (SELECT FROM pg_roles r WHERE r.rolname = n)


-- name: approval_needed
-- Returns whether an operation waits for an approval, or would with these numbers of jobs.
-- params: id, jobs, descendants
SELECT o.approval ->> 'state' = 'requested' OR awa.approval_reason(
           o.op_kind, o.spec, o.undo_of,
           least(%(jobs)s::bigint, o.max_jobs) + %(descendants)s::bigint) IS NOT NULL AS needed
  FROM awa.batch_operations o WHERE o.id = %(id)s
