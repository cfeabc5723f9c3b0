-- name: record
-- Adds entries and their children to journals. Returns the attempts that were no longer owned, and
-- the latest signals of the workflows.
-- params: the parameters of awa.record_steps and awa.void_if_steps_lost; values and args are binary
--         arrays as in engine/enqueue
SELECT awa.record_steps(
           %(runtime)s, %(ids)b::bigint[], %(lanes)b::int[],
           awa.void_if_steps_lost(%(claim_nos)b::bigint[], %(relies_on)s::jsonb),
           %(seqs)b::bigint[], %(entries)s::jsonb, %(values)b::json[], %(entry_nos)b::int[],
           %(args)b::json[], %(options)s::jsonb, %(option_nos)b::int[]),
       awa.latest_signals(%(ids)b::bigint[])


-- name: remove_entries
-- Removes one entry of each of these workflows.
-- index: workflow_steps (workflow_id, key)
-- params: arrays of equal length: ids, keys
DELETE FROM awa.workflow_steps s USING unnest(%(ids)b::bigint[], %(keys)s::text[]) u(id, key)
 WHERE s.workflow_id = u.id AND s.key = u.key AND s.workflow_id = ANY (%(ids)b::bigint[])


-- name: look
-- Returns the signals that a workflow doesn't know, once their senders have committed.
-- params: the parameters of awa.look_for_signals; runtime_id, lane_id and claim_no of the attempt
-- After a failover, the ID and position of a forgotten attempt may belong to another workflow.
SELECT signal.*
  FROM awa.own_positions(%(runtime_id)s::uuid, ARRAY[%(lane_id)s::int], ARRAY[%(claim_no)s::bigint],
                         ARRAY[%(lane_seq)s::bigint]) attempt,
       awa.look_for_signals(%(job_id)s::bigint, lower(attempt.own), %(names)s::text[],
                            %(known)b::bigint[], %(ends_after_s)s::float8) signal


-- name: add_children
-- Inserts a part of many children. Returns the ids of each step's jobs as the text of a multirange.
-- params: the parameters of awa.add_children
SELECT awa.add_children(%(steps)b::bigint[], %(args)b::json[], %(options)s::jsonb,
                        %(option_nos)b::int[])


-- name: new_step_ids
-- Returns ids for entries whose children are inserted first.
SELECT ARRAY(SELECT nextval('awa.workflow_step_ids') FROM generate_series(1, %(count)s::int))


-- name: continue
-- Gives workflows that have just snoozed new arguments and an empty journal.
-- params: the parameters of awa.continue_workflows
SELECT awa.continue_workflows(%(ids)b::bigint[], %(args)b::json[], %(shapes)s::jsonb,
                              p_has_own_key => true)


-- name: note_classes
-- Adds their classes and notes to the results of children.
-- index: workflow_values (job_id)
-- params: ids, classes, notes
WITH noted AS (
    UPDATE awa.workflow_values v SET classes = u.classes, notes = u.notes
      FROM unnest(%(ids)b::bigint[], %(classes)s::text[], %(notes)s::text[]) u(id, classes, notes)
     WHERE v.job_id = u.id AND v.job_id = ANY (%(ids)b::bigint[]) RETURNING v.job_id
)
SELECT count(*) FROM noted


-- name: cancelled
-- Returns the given workflows that are cancelled.
-- index: finished_jobs primary key
-- params: ids
SELECT ARRAY(SELECT f.job_id FROM awa.finished_jobs f
              WHERE f.job_id = ANY (%(ids)b::bigint[]) AND nullif(f.state, 'cancelled') IS NULL)


-- name: losers
-- Returns the given children that their workflow has given up.
-- index: workflow_chores (workflow_id, step_id)
-- params: arrays of equal length: ids, workflows
SELECT ARRAY(SELECT u.id FROM unnest(%(ids)b::bigint[], %(workflows)b::bigint[]) u(id, workflow_id)
              WHERE EXISTS (SELECT FROM awa.workflow_chores c
                             WHERE c.workflow_id = u.workflow_id AND c.action = 'abandon'
                               AND c.children @> u.id OFFSET 0))


-- name: handlers_ended
-- Reports that the handlers of these jobs have ended, which their workflows may be waiting for.
-- index: workflow_chores (workflow_id, step_id)
-- params: ids, runtime
SELECT awa.end_outlasting(ARRAY(
    SELECT c.id FROM awa.workflow_chores c
     WHERE c.workflow_id = ANY (%(ids)b::bigint[]) AND c.runtime_id = %(runtime)s))


-- name: hurry_chores
-- Makes the chores due that wait for cancellations, for a test that doesn't wait for another pass.
-- index: none; a test has few chores
UPDATE awa.workflow_chores c SET due_at = c.added_at
 WHERE c.action IN ('abandon', 'await', 'compensate', 'regain', 'release')


-- name: advance
-- Wakes the workflows that can continue after a worker has ended attempts.
-- params: ids
-- The commit doesn't wait for the disk, and its loss has no effect: a woken workflow runs only after
-- a durable claim, which follows this commit in the WAL. If a crash comes first, the rows of the
-- inbox are back, and the leader wakes the workflow again.
SELECT awa.advance_workflows(%(ids)b::bigint[])
  FROM set_config('synchronous_commit', 'off', true) skips_wait,
       set_config('awa.forwards', 'true', true) forwards


-- name: signal
-- Stores a signal. Returns its id, or why it was refused.
-- params: the parameters of awa.send_signal; payload is an array with one document
SELECT s.signal_id, s.refused
  FROM awa.send_signal(%(job_id)s::bigint, %(name)s::text, (%(payload)b::json[])[1],
                       %(by)s::text, %(idempotency_key)s::text, %(classes)s::text) s


-- name: latest_step
-- Returns the id of the latest entry of a journal, or the lowest id if it is empty.
-- index: workflow_steps (workflow_id, key)
-- bound: the entries of the workflow
-- params: job_id
SELECT coalesce(max(s.id), 1)
  FROM (SELECT x.id FROM awa.workflow_steps x WHERE x.workflow_id = %(job_id)s OFFSET 0) s


-- name: lock_wait
-- Locks a waiting workflow, so that operators answer it one after the other. Returns the signals
-- that would end its wait for this name: the others too, if they race.
-- index: deferred_jobs primary key
-- params: job_id, name
SELECT ARRAY(SELECT n #>> '{}' FROM jsonb_path_query(d.metadata, '$._awa_awaits.signals[*]') n
              WHERE n #>> '{}' = %(name)s OR d.metadata -> '_awa_awaits' ? 'race') AS names
  FROM awa.deferred_jobs d
 WHERE d.job_id = %(job_id)s AND d.state = 'scheduled' FOR NO KEY UPDATE


-- name: answers_since
-- Returns the latest of these signals that the workflow hasn't looked at, or has received after a
-- step. A row of nulls means that such a wait has timed out or begun since that step.
-- index: workflow_steps (workflow_id, key), workflow_signals primary key
-- bound: the entries and signals of the workflow
-- params: job_id, names, step
SELECT g.name, g.sent_by, g.sent_at
  FROM (SELECT u.id FROM awa.unreceived_signals(%(job_id)s) u WHERE u.name = ANY (%(names)s::text[])
        UNION ALL
        SELECT s.signal_id FROM awa.workflow_steps s
         WHERE s.workflow_id = %(job_id)s AND s.id > %(step)s::bigint
           AND s.type IN ('receive', 'signal', 'timeout')
           AND substr(awa.step_name(s.key), length('receive:') + 1) = ANY (%(names)s::text[])) a
  LEFT JOIN awa.workflow_signals g ON g.workflow_id = %(job_id)s AND g.id = a.id
 ORDER BY g.id DESC NULLS LAST LIMIT 1


-- name: remove_signal
-- Marks a signal that hasn't been received as removed. Returns its name.
-- bound: as awa.kept_signals
-- params: job_id, signal_id, why
-- The signal stays in its table, because a running attempt may be about to record it.
WITH signal AS (
    SELECT g.id, g.name FROM awa.kept_signals(%(job_id)s) g WHERE g.id = %(signal_id)s
), removed AS (
    INSERT INTO awa.workflow_steps (id, workflow_id, key, type, signal_id, value)
    SELECT nextval('awa.workflow_step_ids'), %(job_id)s,
           'receive:' || g.name || '#0!' || g.id, 'rejected', g.id, to_json(%(why)s::text)
      FROM signal g ON CONFLICT DO NOTHING
)
SELECT g.name FROM signal g


-- name: ended_at
-- Returns the end times of the given jobs, unless they have been deleted.
-- index: the indexes of awa.find_job
-- params: ids
SELECT j.id, date_part('epoch', j.finalized_at)
  FROM unnest(%(ids)b::bigint[]) u(id), awa.find_job(u.id) j WHERE j.finalized_at IS NOT NULL
