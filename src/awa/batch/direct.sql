-- name: same_active
-- Returns an unfinished operation that the same caller has submitted with the same request.
-- index: the partial index of active operations
-- params: op_kind, filter, spec, actor (null: session_user)
SELECT o.id, o.processed
  FROM awa.batch_operations o
 WHERE o.state IN ('pending', 'scanning', 'running', 'paused') AND o.op_kind = %(op_kind)s
   AND o.filter = (SELECT awa.short_filter(%(filter)s::jsonb)) AND o.spec = %(spec)s::jsonb
   AND o.submitted_by = coalesce(%(actor)s::text, session_user)
   AND (o.not_before IS NULL OR o.started_at IS NOT NULL)
 ORDER BY o.submitted_at
 LIMIT 1
