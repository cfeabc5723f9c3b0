-- name: lock_next
-- Returns the result of awa.next_operation, with a column for each column of the operation.
-- params: as awa.next_operation
SELECT (next.operation).*, next.has_passed, next.earlier, next.older, next.newer
  FROM awa.next_operation(
       %(only)s::uuid, %(stepping)s::uuid[], %(now)s::timestamptz, %(stopping)s::text[],
       %(side_by_side)s, %(may_pass)s, %(small_jobs)s, %(used_ids)s::uuid[], %(used)s::bigint[],
       %(long_ids)s::uuid[], %(front)s) next
