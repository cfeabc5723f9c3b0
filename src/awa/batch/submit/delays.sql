-- name: new_queues
-- Returns the queue of an operation's spec, or the queues to which an undo returns jobs.
-- index: batch_operations, batch_operation_items and confirmed_jobs primary keys
-- bound: items_max items of the undone operation
-- params: id, items_max
-- The confirmed jobs of an undo with a search become its items, which may have happened already.
SELECT ARRAY(
    SELECT o.spec ->> 'queue' FROM awa.batch_operations o WHERE o.id = %(id)s
    UNION
    SELECT i.before ->> 'queue'
      FROM awa.batch_operations o
     CROSS JOIN LATERAL (SELECT x.job_id, x.state, x.before FROM awa.batch_operation_items x
                          WHERE x.operation_id = o.undo_of
                          ORDER BY x.job_id LIMIT %(items_max)s) i
     WHERE o.id = %(id)s AND i.state = 'processed'
       AND o.spec ->> 'op_kind' IN ('move_queue', 'retry', 'retry_from_dlq')
       AND (i.before ->> 'state' IN ('failed', 'cancelled')) IS NOT TRUE
       AND (o.confirmed IS NULL
            OR i.job_id <@ (SELECT range_agg(c.ids) FROM awa.confirmed_jobs c
                             WHERE c.operation_id = %(id)s)
            OR EXISTS (SELECT FROM awa.batch_operation_items k
                        WHERE k.operation_id = o.id AND k.job_id = i.job_id OFFSET 0))
     ORDER BY 1)
