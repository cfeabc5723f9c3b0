-- name: end_waits
-- Ends the waits for operations that have changed their state, or now have a lower priority.
-- index: the partial index of active operations, batch_operations primary key
-- bound: the active operations
-- The next step compares them again. An operation that is locked keeps waiting until then.
UPDATE awa.batch_operations b SET waits_for = NULL
 WHERE b.id = ANY (ARRAY(
       SELECT o.id FROM awa.batch_operations o
        WHERE o.state IN ('pending', 'running', 'paused') AND o.waits_for IS NOT NULL
          AND NOT EXISTS (SELECT FROM awa.batch_operations e
                           WHERE e.id = (o.waits_for ->> 'id')::uuid
                             AND e.state = o.waits_for ->> 'state' AND e.priority <= o.priority
                          OFFSET 0)
          FOR NO KEY UPDATE SKIP LOCKED))


-- name: has_listed
-- Returns whether another operation has yet to change a job of the {chunk}.
-- index: batch_operation_items primary key
-- bound: a probe for each job of the chunk
-- params: other (id), and those of {chunk}
SELECT EXISTS (SELECT FROM awa.batch_operation_items k
                WHERE k.operation_id = %(other)s AND k.job_id = ANY (ARRAY({chunk}))
                  AND k.state = 'pending') AS selects


-- name: may_list
-- Returns whether a job of the {chunk} matches a filter.
-- index: that of awa.job_places
-- bound: the jobs of the chunk
-- params: those of {chunk} and of the filter
SELECT EXISTS (SELECT FROM (SELECT * FROM awa.job_places k WHERE k.id = ANY (ARRAY({chunk}))
                            OFFSET 0) j
                WHERE {filter}) AS selects


-- name: next_jobs
-- Returns the jobs that the next chunk of an operation can take.
-- index: batch_operation_items primary key
-- bound: `rows` items, and those with a result that a later pass has to skip
-- params: id, after (job id), rows
SELECT i.job_id FROM awa.batch_operation_items i
 WHERE i.operation_id = %(id)s AND i.job_id > %(after)s AND i.state = 'pending'
 ORDER BY i.job_id LIMIT %(rows)s


-- name: operations
-- Returns operations without locking them.
-- index: batch_operations primary key
-- params: ids
SELECT o.* FROM awa.batch_operations o WHERE o.id = ANY (%(ids)s::uuid[])


-- name: wait_for
-- Makes the locked operation wait for another one, until runner/end_waits ends that.
-- params: id, other (its id, op_kind and state)
UPDATE awa.batch_operations SET waits_for = %(other)s, updated_at = clock_timestamp()
 WHERE id = %(id)s
