-- name: new_queues
-- Returns the queue of an operation's spec, or the queues to which an undo returns jobs.
-- index: batch_operations, batch_operation_blocks and confirmed_jobs primary keys
-- bound: items_max items of the undone operation
-- params: id, items_max
-- The confirmed jobs of an undo with a search become its items, which may have happened already.
SELECT ARRAY(
    SELECT o.spec ->> 'queue' FROM awa.batch_operations o WHERE o.id = %(id)s
    UNION
    SELECT i.before ->> 'queue'
      FROM awa.batch_operations o
     CROSS JOIN awa.items_after(o.undo_of, 0, %(items_max)s) i
     WHERE o.id = %(id)s AND i.state = 'processed'
       AND o.spec ->> 'op_kind' IN ('move_queue', 'retry', 'retry_from_dlq')
       AND (i.before ->> 'state' IN ('failed', 'cancelled')) IS NOT TRUE
       AND (o.confirmed IS NULL
            OR i.job_id <@ (SELECT range_agg(c.ids) FROM awa.confirmed_jobs c
                             WHERE c.operation_id = %(id)s)
            OR EXISTS (SELECT FROM awa.item_of(o.id, i.job_id) OFFSET 0))
     ORDER BY 1)
