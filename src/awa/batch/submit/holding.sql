-- name: provisional_hold
-- Returns whether the hold of an operation is by ids, whether a search has to find these, and
-- whether it is in force. No row unless the operation has a provisional hold.
-- index: rules and batch_operations primary keys
-- params: id
SELECT NOT hold.filter ? 'states' AS is_by_ids,
       o.confirmed IS NULL AND o.undo_of IS NULL AS needs_search,
       hold.begins_at <= clock_timestamp() AS has_begun
  FROM awa.rules hold JOIN awa.batch_operations o USING (id)
 WHERE hold.id = %(id)s AND hold.begins_at IS NOT NULL AND hold.ended_at IS NULL


-- name: waiting_or_claimed
-- Returns the jobs of {waiting} and of {claimed}.
-- bound: the backlog, and the running jobs
SELECT * FROM {waiting} w
UNION ALL
SELECT * FROM ({claimed}) c
