-- name: chain
-- Returns an operation and its continuations, with the number of jobs that undos have restored.
-- `undos` has the IDs of those undos, unless they were undone in turn, or their records are purged.
-- `whole_undos` has the filter and the spec of the undos that no limit, stop or error has cut short.
-- The last columns are from the event of its stop, if it was stopped.
-- index: batch_operations primary key, (first_operation) and (undo_of), batch_operation_events
--        (operation_id, id)
-- bound: these operations with their undos and events
-- params: first (id)
SELECT o.id, o.state, o.processed, o.submitted_at, o.finalized_at, o.purge_began_at,
       (SELECT coalesce(sum(u.processed), 0)::bigint FROM awa.batch_operations u
         WHERE u.undo_of = o.id) AS restored,
       ARRAY(SELECT u.id FROM awa.batch_operations u
              WHERE u.undo_of = o.id AND u.purge_began_at IS NULL AND u.processed > (
                    SELECT coalesce(sum(r.processed), 0) FROM awa.batch_operations r
                     WHERE r.undo_of = u.id)) AS undos,
       ARRAY(SELECT jsonb_build_object('filter', u.filter, 'spec', u.spec)
               FROM awa.batch_operations u
              WHERE u.undo_of = o.id AND u.state IN ('pending', 'scanning', 'running', 'completed')
                AND (u.max_jobs IS NULL OR u.state = 'completed' AND u.total_matched < u.max_jobs))
           AS whole_undos,
       stop.at AS stopped_at, stop.actor AS stopped_by, stop.reason AS stop_reason
  FROM awa.batch_operations o
  LEFT JOIN LATERAL (SELECT * FROM awa.batch_operation_events e
                      WHERE e.operation_id = o.id AND e.to_state IN ('cancelling', 'cancelled')
                      ORDER BY e.id LIMIT 1) stop ON true
 WHERE o.id = %(first)s OR o.first_operation = %(first)s
