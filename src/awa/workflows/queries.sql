-- name: record
-- Adds entries and their children to journals. Returns the attempts that were no longer owned.
-- params: those of awa.record_steps; values and args are binary arrays as in engine/enqueue
SELECT awa.record_steps(
           %(runtime)s, %(ids)b::bigint[], %(lanes)b::int[], %(claim_nos)b::bigint[],
           %(seqs)b::bigint[], %(entries)s::jsonb, %(values)b::json[], %(entry_nos)b::int[],
           %(args)b::json[], %(options)s::jsonb, %(option_nos)b::int[])


-- name: add_children
-- Inserts a part of a large fan-out. Returns the ids of its jobs as the text of a multirange.
-- params: step, and the others of awa.add_children
SELECT awa.add_children(array_fill(%(step)s::bigint, ARRAY[%(jobs)s::int]), %(args)b::json[],
                        %(options)s::jsonb, %(option_nos)b::int[]) ->> %(step)s::bigint::text


-- name: new_step_id
-- Returns an id for an entry whose children are inserted first.
SELECT nextval('awa.workflow_step_ids')


-- name: advance
-- Wakes the workflows that can continue after a worker has ended attempts.
-- params: ids
-- The commit doesn't wait for the disk: if a crash undoes it, the rows of the inbox are back.
SELECT awa.advance_workflows(%(ids)b::bigint[]), set_config('synchronous_commit', 'off', true)


-- name: signal
-- Stores a signal. Returns its id, or why it was refused.
-- params: those of awa.send_signal; payload is an array with one document
SELECT s.signal_id, s.refused
  FROM awa.send_signal(%(job_id)s::bigint, %(name)s::text, (%(payload)b::json[])[1],
                       %(by)s::text) s
