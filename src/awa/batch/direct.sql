-- name: same_active
-- Returns an unfinished operation that the same caller has submitted with the same request.
-- A command limits its filter to the time at which it asks. So a request for an approval also
-- counts if it differs only by an earlier limit, which makes its jobs a part of the new ones.
-- index: the partial index of active operations
-- params: op_kind, filter, spec, actor (null: session_user)
SELECT o.id, o.processed
  FROM awa.batch_operations o,
       (SELECT awa.short_filter(%(filter)s::jsonb), ARRAY['created_at_lt', 'dlq_at_lt']
        OFFSET 0) f(filter, limits)
 WHERE o.state IN ('pending', 'scanning', 'running', 'paused') AND o.op_kind = %(op_kind)s
   AND o.spec = %(spec)s::jsonb
   AND CASE WHEN o.filter = f.filter THEN true
            WHEN o.approval ->> 'state' IN ('requested', 'approved')
                 AND o.approval ->> 'jobs' IS NOT NULL  -- so a program has accepted its filter
                 AND o.filter - f.limits = f.filter - f.limits
            THEN (SELECT bool_and(coalesce(o.filter ->> l, 'infinity')::timestamptz
                                  <= coalesce(f.filter ->> l, 'infinity')::timestamptz)
                    FROM unnest(f.limits) l) END
   AND o.submitted_by = coalesce(%(actor)s::text, session_user)
   AND (o.not_before IS NULL OR o.started_at IS NOT NULL)
 ORDER BY o.submitted_at
 LIMIT 1
