-- name: parts
-- Returns these operations as `records/list` does, with the databases of their other parts.
-- index: the primary keys
-- params: ids
SELECT o.*, o.total_matched - o.processed - o.skipped - o.errored AS pending, to_jsonb(f) AS fleet
  FROM awa.batch_operations o LEFT JOIN awa.fleet_operations f ON f.operation_id = o.id
 WHERE o.id = ANY (%(ids)s::uuid[])
