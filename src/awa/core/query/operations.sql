-- name: operations
-- Returns the first operations that a whole or short id can mean. `is_purged` and `is_active` also
-- cover their continuations.
-- index: the indexes of awa.operation_chain
-- bound: ten operations
-- params: name
SELECT n.id::text AS id, chain IS NULL AS is_purged,
       EXISTS (SELECT FROM awa.batch_operations o
                WHERE o.id = ANY (chain) AND o.finalized_at IS NULL) AS is_active
  FROM unnest((awa.operations_named(%(name)s))[:10]) n(id), awa.operation_chain(n.id::text) chain
