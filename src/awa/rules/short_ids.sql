-- name: in_range
-- Returns the rules whose ids lie in a range, newest first, with the columns of records/in_range.
-- index: rules primary key
-- params: low, high, limit
SELECT r.id, r.action AS op_kind, r.created_at AS submitted_at,
       CASE WHEN r.id IN (SELECT a.id FROM awa.active_rules a) THEN 'active' ELSE 'ended'
       END AS state
  FROM awa.rules r
 WHERE r.id BETWEEN %(low)s AND %(high)s AND r.guards_up_to IS NULL
 ORDER BY r.created_at DESC
 LIMIT %(limit)s
