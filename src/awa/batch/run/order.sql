-- name: due_later
-- Returns the jobs of the {chunk} that a new due time brings forward.
-- index: the indexes of awa.job_places
-- bound: the jobs of the chunk
-- params: due_at, and the parameters of {chunk}
SELECT j.id FROM (SELECT * FROM awa.job_places k WHERE k.id = ANY (ARRAY({chunk})) OFFSET 0) j
 WHERE j.run_at > %(due_at)s


-- name: has_holds
-- Returns whether a rule holds jobs, other than the rule of the operation's own hold_jobs.
-- index: rules (created_at, id) WHERE ended_at IS NULL
-- bound: the active rules
-- params: id
SELECT EXISTS (SELECT FROM awa.active_rules r WHERE r.action = 'hold' AND r.id <> %(id)s)


-- name: has_listed
-- Returns whether another operation has yet to change a job of the {chunk}.
-- index: batch_operation_blocks primary key
-- bound: a probe for each job of the chunk
-- params: other (id), and the parameters of {chunk}
SELECT EXISTS (SELECT FROM awa.items_of(%(other)s, ARRAY({chunk})) k
                WHERE k.state = 'pending') AS selects


-- name: has_listed_match
-- Returns whether another operation has yet to change a job that matches a filter.
-- index: the indexes of the filter, batch_operation_blocks primary key
-- bound: a search with the filter, and the caller's time limit
-- params: other (id), and the parameters of the filter
-- Begins with the jobs, because a look-up of each item of a long operation would take much longer.
SELECT EXISTS (SELECT FROM (SELECT j.id FROM awa.jobs j WHERE {filter} OFFSET 0) m
                WHERE EXISTS (SELECT FROM awa.item_of(%(other)s, m.id) k
                               WHERE k.state = 'pending' OFFSET 0)) AS selects


-- name: may_list
-- Returns whether a job of the {chunk} matches a filter.
-- index: the indexes of awa.job_places
-- bound: the jobs of the chunk
-- params: the parameters of {chunk} and of the filter
SELECT EXISTS (SELECT FROM (SELECT * FROM awa.job_places k WHERE k.id = ANY (ARRAY({chunk}))
                            OFFSET 0) j
                WHERE {filter}) AS selects


-- name: named_operations
-- Returns the operations that an operation's filter names, with their continuations. Confirmed jobs
-- can only become fewer, so then only the excluded operations count. For an undo, it returns the
-- other undos of the same chain, so that sequential jobs return in the order of the submissions.
-- index: batch_operations primary key and (undo_of); the indexes of awa.operation_chain
-- params: id
SELECT ARRAY(
    SELECT unnest(awa.operation_chain(f.part ->> 'operation_id'))::text
      FROM awa.batch_operations o
     CROSS JOIN LATERAL (SELECT o.filter WHERE o.confirmed IS NULL
                         UNION ALL SELECT jsonb_path_query(o.filter, '$.exclude[*]')) f(part)
     WHERE o.id = %(id)s AND o.undo_of IS NULL AND f.part ? 'operation_id'
    UNION ALL
    SELECT u.id::text
      FROM awa.batch_operations o
      JOIN awa.batch_operations undone ON undone.id = o.undo_of
      JOIN awa.batch_operations u
        ON u.undo_of = ANY (awa.operation_chain(coalesce(undone.first_operation, undone.id)::text))
     WHERE o.id = %(id)s AND u.id <> o.id)


-- name: next_jobs
-- Returns the jobs that the next chunk of an operation can take.
-- index: batch_operation_blocks primary key
-- bound: `rows` items, and those with a result that a later pass has to skip
-- params: id, after (job id), rows
SELECT job_id FROM awa.items_after(%(id)s, %(after)s, %(rows)s, 'pending')


-- name: overtake
-- Records that an operation goes ahead of older ones.
-- index: overtaken_operations primary key
-- bound: the active operations
-- params: id, overtaken (ids)
INSERT INTO awa.overtaken_operations (operation_id, overtaken_id)
SELECT %(id)s, unnest(%(overtaken)s::uuid[])
    ON CONFLICT DO NOTHING


-- name: wait_for
-- Makes the locked operation wait for another one, until awa.end_waits ends that.
-- params: id, other (its id, op_kind and state, and perhaps a reason or a warning)
UPDATE awa.batch_operations SET waits_for = %(other)s, updated_at = clock_timestamp()
 WHERE id = %(id)s
