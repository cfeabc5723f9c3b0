-- name: story
-- Returns an operation and its continuations, with the number of jobs that undos have restored.
-- index: batch_operations primary key, (first_operation) and (undo_of)
-- bound: these operations and their undos
-- params: first (id)
SELECT o.id, o.state, o.processed, o.submitted_at,
       (SELECT coalesce(sum(u.processed), 0)::bigint FROM awa.batch_operations u
         WHERE u.undo_of = o.id) AS restored
  FROM awa.batch_operations o
 WHERE o.id = %(first)s OR o.first_operation = %(first)s
