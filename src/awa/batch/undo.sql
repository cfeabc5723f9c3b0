-- name: undo_counts
-- Counts the jobs that can be undone, in total and by queue, kind, state and priority, and the
-- others by reason. `hints` are as in batch/preview_counts.
-- index: that of {jobs}
-- bound: the changed jobs, and the backlog if there are many
-- params: those of {jobs}
WITH j AS MATERIALIZED (
    SELECT j.queue, j.kind, j.state, j.priority, j.why, {hints} AS hints FROM {jobs} j
)
SELECT CASE WHEN grouping(j.queue) = 0 THEN 'queue' WHEN grouping(j.kind) = 0 THEN 'kind'
            WHEN grouping(j.state) = 0 THEN 'state' WHEN grouping(j.priority) = 0 THEN 'priority'
                 ELSE 'all' END AS dimension,
       coalesce(j.queue, j.kind, j.state, j.priority::text, '') AS value, count(*) AS jobs,
       0 AS noop
  FROM j
 WHERE j.why IS NULL
 GROUP BY GROUPING SETS ((), (j.queue), (j.kind), (j.state), (j.priority))
UNION ALL
SELECT 'why', j.why, count(*), 0 FROM j WHERE j.why IS NOT NULL GROUP BY j.why
UNION ALL
SELECT 'hints', j.hints::text, count(*), 0 FROM j WHERE j.why IS NULL AND j.hints > 0 GROUP BY 2
 ORDER BY dimension, jobs DESC, value


-- name: undo_gone
-- Returns why changed jobs no longer wait: running, ended or deleted.
-- index: that of {jobs} and of awa.explain_not_waiting
-- bound: looked_max jobs; the caller sets a short statement timeout
-- params: looked_max, and those of {jobs}
SELECT e.reason, count(*) AS jobs
  FROM (SELECT ARRAY(SELECT j.id FROM {jobs} j WHERE j.why = 'not_waiting'
                      LIMIT %(looked_max)s) AS ids) k
 CROSS JOIN LATERAL awa.explain_not_waiting(k.ids) e
 WHERE cardinality(k.ids) > 0
 GROUP BY e.reason


-- name: undo_sample
-- Returns the first jobs that can be undone, with their old values.
-- index: that of {jobs}
-- bound: the changed jobs, and the backlog if there are many; returns `limit` rows
-- params: limit, and those of {jobs}
SELECT k.id, k.kind, k.queue, k.state, k.priority, unless_large(k.args, 64) AS args,
       awa.shown_before(k.before) AS before
  FROM (SELECT * FROM {jobs} j WHERE j.why IS NULL ORDER BY j.id LIMIT %(limit)s) k
 ORDER BY k.id


-- name: undo_sample_edited
-- As undo_sample, for an edit.
SELECT k.id, k.kind, k.queue, k.state, k.priority, unless_large(k.args, 64) AS args,
       unless_large(k.new_args, 64) AS new_args
  FROM (SELECT j.*, (j.before ->> 'args')::json AS new_args
          FROM (SELECT * FROM {jobs} j WHERE j.why IS NULL ORDER BY j.id LIMIT %(limit)s) j
        OFFSET 0) k
 ORDER BY k.id


-- name: undone
-- Returns the jobs that an operation changed and no undo has restored, with their current values.
-- `why` predicts the outcome of awa.undo_changes for those that can't be restored.
-- index: batch_operation_items, deferred_jobs, finished_jobs and unique_keys primary keys; that of
--        {current}
-- params: undo_of, undos (the earlier ones)
SELECT i.job_id AS id, coalesce(j.kind, d.kind, f.kind) AS kind, n.queue, n.state, n.priority,
       coalesce(j.args, d.args, f.args) AS args, i.before,
       coalesce(j.attempt, d.attempt, f.attempt) AS attempt,
       coalesce(j.created_at, d.created_at, f.created_at) AS created_at,
       coalesce(j.run_at, d.run_at, f.run_at, f.created_at) AS run_at,
       coalesce(j.tags, d.tags, f.tags, ARRAY[]::text[]) AS tags,
       coalesce(j.metadata, d.metadata, f.metadata) AS metadata,
       coalesce(j.errors, d.errors, f.errors) AS errors,
       coalesce(
           CASE WHEN i.before ->> 'state' = 'running' THEN 'was_running'
                WHEN f.job_id IS NOT NULL AND awa.is_as_ended(i.item, f.finalized_at) THEN NULL
                WHEN j.id IS NULL AND d.job_id IS NULL THEN 'not_waiting'
                WHEN back.is_wanted THEN NULL
                ELSE c.why END,
           CASE WHEN f.job_id IS NULL AND back.is_wanted IS NOT TRUE AND awa.is_set_since(
                         i.before, i.processed_at, coalesce(d.run_at, e.run_at, e.created_at),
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
                                     AND r.lane_seq = j.lane_seq)) AS recipe OFFSET 0) u,
                             LATERAL (SELECT awa.held_key(
                                 u.recipe, coalesce(i.before ->> 'queue', n.queue)) AS key) h
                       WHERE awa.holds_key_in(u.recipe, coalesce(i.before ->> 'state', n.state))
                         AND (f.job_id IS NOT NULL OR h.key <> awa.held_key(u.recipe, n.queue)))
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
 CROSS JOIN LATERAL (SELECT coalesce(j.queue, d.queue, f.queue) AS queue,
                            coalesce(j.state, d.state, f.state) AS state,
                            coalesce(j.priority, d.priority, f.priority) AS priority) n
 CROSS JOIN LATERAL (SELECT n.state <> 'waiting_external' AND awa.is_wanted_back(
       i.before, i.processed_at, l.queue, n.queue, coalesce(d.metadata, e.metadata),
       coalesce(d.replaced_at, e.replaced_at))) back(is_wanted)
 CROSS JOIN LATERAL awa.check_waiting(
       %(undo_of)s, i.job_id, i.before, i.processed_at, i.lane_id, l.queue, l.priority, i.lane_seq,
       i.attempt, n.state, n.queue, n.priority, j.lane_seq, coalesce(j.attempt, d.attempt),
       coalesce(d.first_deferred_at, d.deferred_at)) c


-- name: undone_by_id
-- Looks up the waiting job of one item of batch/undone. For few jobs.
-- index: that of {jobs}
SELECT w.* FROM {jobs} w WHERE w.id = i.job_id OFFSET 0


-- name: undone_by_walk
-- As undone_by_id, for many jobs: reads the backlog once instead of looking up each job.
-- index: that of {jobs}
SELECT w.id, w.kind, w.queue, w.state, w.priority, w.lane_id, w.lane_seq, w.slot, w.attempt,
       w.max_attempts, w.tags, w.args, w.created_at, w.run_at, w.metadata, w.errors
  FROM {jobs} w OFFSET 0


-- name: undone_items
-- Returns the items of the jobs that an operation changed and no undo has restored. For a rerun,
-- job_id is that of the copy.
-- index: batch_operation_items primary key
-- params: undo_of, undos (the earlier ones)
SELECT c.job_id, x.lane_id, x.lane_seq, x.attempt, x.before, x.processed_at, x AS item
  FROM awa.batch_operation_items x
 CROSS JOIN LATERAL (SELECT coalesce((x.before -> 'copy_id')::bigint, x.job_id)) c(job_id)
 WHERE x.operation_id = %(undo_of)s AND x.state = 'processed'
   AND NOT EXISTS (SELECT FROM awa.batch_operation_items k
                    WHERE k.operation_id = ANY (%(undos)s::uuid[]) AND k.job_id = c.job_id
                      AND k.state = 'processed')
OFFSET 0


-- name: undos
-- Returns the undos of an operation, oldest first.
-- index: batch_operations (undo_of)
-- bound: the undos of one operation
-- params: id
SELECT u.id, u.state, u.total_matched, u.processed, u.submitted_by, u.submitted_at, u.finalized_at
  FROM awa.batch_operations u
 WHERE u.undo_of = %(id)s
 ORDER BY u.submitted_at, u.id


-- name: walk_once
-- Makes the following statements join by hashing, because the planner has no statistics for new
-- items.
SELECT set_config('enable_nestloop', 'off', true)


-- name: active_rule
-- Returns an active rule whose id begins with these hexadecimal digits.
-- bound: the active rules
-- params: prefix
SELECT r.id, a.changes_jobs
  FROM awa.active_rules r JOIN awa.rule_actions a USING (action)
 WHERE starts_with(replace(r.id::text, '-', ''), %(prefix)s)
 LIMIT 1
