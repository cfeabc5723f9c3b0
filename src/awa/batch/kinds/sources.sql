-- name: in_states
-- Returns the ended jobs of {jobs} that are in {states}, including dead letters.
-- bound: the ring, and the ended jobs that are kept
SELECT * FROM {jobs} k WHERE k.state IN ({states})

-- name: ended
-- Returns the ended jobs in {states} that are dead letters, or with {negation} those that aren't.
-- index: finished_jobs and dlq_entries primary keys
-- bound: the ended jobs that are kept
SELECT f.*, NULL::int AS lane_id, NULL::bigint AS lane_seq, NULL::smallint AS slot
  FROM awa.finished_places f
 WHERE f.state = ANY ({states})
   AND {negation} EXISTS (SELECT FROM awa.dlq_entries q WHERE q.job_id = f.id)


-- name: or_available
-- Returns the jobs of {others}, and the available ones of {jobs}.
-- bound: the bound of {others}, and the backlog
SELECT * FROM {others} r
UNION ALL
SELECT * FROM {jobs} w WHERE w.state = 'available'


-- name: or_unsuccessful
-- Returns the jobs of {jobs}, and the failed and cancelled ones, including dead letters.
-- bound: the bound of {jobs}, and the ended jobs that are kept
SELECT * FROM {jobs} w
UNION ALL
SELECT f.*, NULL, NULL, NULL FROM awa.finished_places f WHERE f.state IN ('failed', 'cancelled')


-- name: retriable
-- Returns the jobs of {jobs}, and the retryable ones.
-- bound: the bound of {jobs}, and the deferred jobs
SELECT * FROM {jobs} f
UNION ALL
SELECT d.*, NULL, NULL, NULL FROM awa.deferred_places d WHERE d.state = 'retryable'


-- name: or_running
-- Returns the jobs of {jobs}, and the running ones.
-- bound: the bound of {jobs}, and the running jobs
SELECT * FROM {jobs} w
UNION ALL
SELECT r.*, NULL::int, NULL::bigint, NULL::smallint FROM awa.running_jobs r


-- name: unended
-- Returns the jobs of {jobs}, and those that wait for a callback.
-- index: the indexes of {jobs}
-- bound: the backlog
SELECT * FROM {jobs} w
UNION ALL
SELECT d.*, NULL::int, NULL::bigint, NULL::smallint
  FROM awa.deferred_places d WHERE d.state = 'waiting_external'

-- name: undone
-- Returns the jobs that an operation changed and no undo has restored, with their current values.
-- `why` predicts the outcome of awa.undo_changes for those that can't be restored.
-- index: item_blocks, deferred_jobs, finished_jobs and unique_keys primary keys; the
--        indexes of {current}
-- params: undo_of, undos (the earlier ones), also_ran
SELECT i.job_id AS id, coalesce(j.kind, d.kind, f.kind, a.kind) AS kind, n.queue, n.state,
       n.priority, coalesce(j.args, d.args, f.args, a.args) AS args, i.before,
       coalesce(j.attempt, d.attempt, f.attempt, a.attempt) AS attempt,
       coalesce(j.created_at, d.created_at, f.created_at, a.created_at) AS created_at,
       coalesce(j.run_at, awa.due_time(d.parent_step, d.run_at), f.run_at, f.created_at, a.run_at)
           AS run_at,
       coalesce(j.tags, d.tags, f.tags, a.tags, ARRAY[]::text[]) AS tags,
       coalesce(j.metadata, d.metadata, f.metadata, a.metadata) AS metadata,
       coalesce(j.errors, d.errors, f.errors, a.errors) AS errors,
       coalesce(
           CASE WHEN a.id IS NOT NULL THEN awa.why_attempt_stays_last(%(undo_of)s, i.job_id)
                WHEN i.before = jsonb_build_object('state', 'running') THEN 'was_running'
                WHEN f.state = 'cancelled' AND EXISTS (
                     SELECT FROM awa.cancelled_again_since(i.job_id, i.before, i.lane_id,
                                                           i.processed_at)) THEN 'cancelled_again'
                WHEN f.job_id IS NOT NULL AND awa.is_as_ended(i.item, f.finalized_at) THEN NULL
                WHEN j.id IS NULL AND d.job_id IS NULL THEN 'not_waiting'
                WHEN back.is_wanted THEN NULL
                WHEN %(also_ran)s THEN nullif(c.why, 'changed_since')
                ELSE c.why END,
           CASE WHEN f.job_id IS NULL AND back.is_wanted IS NOT TRUE AND NOT %(also_ran)s
                     AND awa.is_set_since(
                         i.before, i.processed_at,
                         coalesce(awa.due_time(d.parent_step, d.run_at), e.run_at, e.created_at),
                         coalesce(j.max_attempts, d.max_attempts),
                         coalesce(d.replaced_at, e.replaced_at)) THEN 'changed_since'
                WHEN i.before ? 'with_tags' AND to_jsonb(j.tags) @> (i.before -> 'with_tags')
                     OR NOT (i.before -> 'without_tags') ?| j.tags THEN 'noop'
                -- Only jobs that wait again or change their queue need to take a key.
                WHEN NOT EXISTS (SELECT FROM awa.unique_keys)
                     OR i.before ->> 'state' IN ('failed', 'cancelled')
                     OR f.unique_key IS NULL AND NOT i.before ? 'queue' THEN NULL
                WHEN (SELECT (SELECT k.job_id FROM awa.unique_keys k WHERE k.key = h.key)
                        FROM (SELECT coalesce(f.unique_key, d.unique_key, (
                                  SELECT r.unique_key FROM awa.ready_entries r
                                   WHERE r.slot = j.slot AND r.lane_id = j.lane_id
                                     AND r.lane_seq = j.lane_seq)) AS uniqueness OFFSET 0) u,
                             LATERAL (SELECT awa.held_key(
                                 u.uniqueness, coalesce(i.before ->> 'queue', n.queue)) AS key) h
                       WHERE awa.holds_key_in(u.uniqueness, coalesce(i.before ->> 'state', n.state))
                         AND (f.job_id IS NOT NULL OR h.key <> awa.held_key(u.uniqueness, n.queue)))
                     <> i.job_id THEN 'unique_conflict' END) AS why
  FROM {items} i
  LEFT JOIN awa.lanes l ON l.lane_id = i.lane_id
  LEFT JOIN LATERAL (SELECT k.* FROM awa.finished_jobs k
                      WHERE i.lane_id IS NULL AND k.job_id = i.job_id OFFSET 0) f ON true
  LEFT JOIN LATERAL {current} j ON j.id = i.job_id
  LEFT JOIN LATERAL (SELECT k.* FROM awa.deferred_jobs k
                      WHERE j.lane_id IS NULL AND f.job_id IS NULL AND k.job_id = i.job_id
                     OFFSET 0) d ON true
  LEFT JOIN LATERAL (SELECT k.* FROM awa.ready_entries k
                      WHERE j.lane_seq IS DISTINCT FROM i.lane_seq AND k.slot = j.slot
                        AND k.lane_id = j.lane_id AND k.lane_seq = j.lane_seq OFFSET 0) e ON true
  LEFT JOIN LATERAL (SELECT k.* FROM awa.find_job(i.job_id) k
                      WHERE i.before ? 'may_finish' AND k.state = 'running' OFFSET 0) a ON true
 CROSS JOIN LATERAL (SELECT coalesce(j.queue, d.queue, f.queue, a.queue) AS queue,
                            coalesce(j.state, d.state, f.state, a.state) AS state,
                            coalesce(j.priority, d.priority, f.priority, a.priority) AS priority) n
 CROSS JOIN LATERAL (SELECT n.state <> 'waiting_external' AND awa.is_wanted_back(
       i.before, i.processed_at, l.queue, n.queue, coalesce(d.metadata, e.metadata),
       coalesce(d.replaced_at, e.replaced_at))) back(is_wanted)
 CROSS JOIN LATERAL awa.check_waiting(
       %(undo_of)s, i.job_id, i.before, i.processed_at, i.lane_id, l.queue, l.priority, i.lane_seq,
       i.attempt, n.state, n.queue, n.priority, j.lane_seq, coalesce(j.attempt, d.attempt),
       coalesce(d.first_deferred_at, d.deferred_at)) c


-- name: undone_by_id
-- Looks up the waiting job of one item of kinds/undone. For few jobs.
-- index: the indexes of {jobs}
SELECT w.* FROM {jobs} w WHERE w.id = i.job_id OFFSET 0


-- name: undone_by_walk
-- As undone_by_id, for many jobs: reads the backlog once instead of looking up each job.
-- index: the indexes of {jobs}
SELECT w.id, w.kind, w.queue, w.state, w.priority, w.lane_id, w.lane_seq, w.slot, w.attempt,
       w.max_attempts, w.tags, w.args, w.created_at, w.run_at, w.metadata, w.errors
  FROM {jobs} w OFFSET 0


-- name: undone_items
-- Returns the items of the jobs that an operation changed and no undo has restored. For a rerun,
-- job_id is the copy's id.
-- index: item_blocks primary key
-- params: undo_of, undos (the earlier ones)
SELECT c.job_id, x.lane_id, x.lane_seq, x.attempt, x.before, x.processed_at, x AS item
  FROM awa.batch_operation_items x
 CROSS JOIN LATERAL (SELECT coalesce((x.before -> 'copy_id')::bigint, x.job_id)) c(job_id)
 WHERE x.operation_id = %(undo_of)s AND x.state = 'processed'
   AND (cardinality(%(undos)s::uuid[]) = 0
        OR NOT EXISTS (SELECT FROM unnest(%(undos)s::uuid[]) undo(id),
                                   awa.item_of(undo.id, c.job_id) k
                        WHERE k.state = 'processed'))
OFFSET 0
