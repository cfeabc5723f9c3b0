-- name: edit_args
-- Changes the arguments of the selected jobs.
-- moves: available | scheduled | retryable | failed | cancelled -> the same
-- params: id (operation)
-- The spec is read here, because the values of this statement are part of its text, which the
-- server may log.
SELECT r.*
  FROM chosen s
 CROSS JOIN LATERAL awa.edit_jobs(
       s.ids, s.lanes, s.seqs, s.slots,
       (SELECT o.spec FROM awa.batch_operations o WHERE o.id = %(id)s), NULL) r


-- name: undo_edit_args
-- Restores the arguments of the selected jobs, if they are as the edit left them.
-- moves: available | scheduled | retryable | failed | cancelled -> the same
-- params: undo_of (the edit)
SELECT r.*
  FROM chosen s
 CROSS JOIN LATERAL awa.edit_jobs(s.ids, s.lanes, s.seqs, s.slots, NULL, %(undo_of)s) r


-- name: new_args
-- The arguments of the job `j` after an edit.
-- params: edits (the spec)
awa.edited_args(j.args, (SELECT paths FROM awa.edit_steps(%(edits)s)),
                (SELECT sources FROM awa.edit_steps(%(edits)s)),
                (SELECT new_values FROM awa.edit_steps(%(edits)s)))


-- name: unchanged_edit_args
-- Selects jobs whose arguments the edit doesn't change. Their items become noop.
-- params: those of {new_args}
({new_args})::text = j.args::text


-- name: kept_keys
-- Counts the jobs whose keys can't be computed for their new arguments.
-- index: that of {jobs}; ready_entries (lane_id, lane_seq), deferred_jobs and finished_jobs primary
--        keys
-- bound: the matching jobs
-- params: those of the filter and of {new_args}
SELECT count(*) FILTER (WHERE k.unique_key IS NOT NULL AND awa.edited_recipe(
           k.unique_key, k.kind, k.args, k.new_args) IS NULL) AS unique,
       count(*) FILTER (WHERE k.concurrency_key IS NOT NULL AND awa.edited_key(
           k.concurrency_key, k.kind, k.args, k.new_args) IS NULL) AS concurrency
  FROM (SELECT j.kind, j.args, x.unique_key, x.concurrency_key, {new_args} AS new_args
          FROM (SELECT j.id, j.kind, j.args, j.lane_id, j.lane_seq, j.slot FROM {jobs} j
                 WHERE {filter} OFFSET 0) j
         CROSS JOIN LATERAL (
               (SELECT r.unique_key, r.concurrency_key FROM awa.ready_entries r
                 WHERE r.slot = j.slot AND r.lane_id = j.lane_id AND r.lane_seq >= j.lane_seq
                   AND r.lane_seq < j.lane_seq + 1 ORDER BY r.lane_seq)
               UNION ALL
               SELECT d.unique_key, d.concurrency_key FROM awa.deferred_jobs d WHERE d.job_id = j.id
               UNION ALL
               SELECT f.unique_key, f.concurrency_key FROM awa.finished_jobs f WHERE f.job_id = j.id
               LIMIT 1) x
         WHERE x.unique_key IS NOT NULL OR x.concurrency_key IS NOT NULL
        OFFSET 0) k
 WHERE k.new_args::text <> k.args::text


-- name: undone_edits
-- Returns the jobs that an edit changed and no undo has restored, as batch/undone does.
-- index: batch_operation_items primary key; that of {current}
-- params: undo_of, undos (the earlier ones)
SELECT i.job_id AS id, j.kind, j.queue, j.state, j.priority, j.args, i.before,
       CASE WHEN j.id IS NULL THEN 'not_waiting'
            WHEN x.metadata ? '_awa_awaits'
                 OR x.metadata ? '_awa_workflow' AND cardinality(awa.with_journal(ARRAY[j.id])) > 0
                 THEN 'workflow_started'
            WHEN x.replaced_at > i.processed_at THEN 'changed_since'
            ELSE awa.why_edit_stays(i.before, i.attempt, j.args, j.attempt) END AS why
  FROM {items} i
  LEFT JOIN LATERAL {current} j ON j.id = i.job_id
  -- A job that has the same position has neither run nor been replaced.
  LEFT JOIN LATERAL (
       SELECT r.metadata, r.replaced_at FROM awa.ready_entries r
        WHERE j.lane_seq IS DISTINCT FROM i.lane_seq AND r.slot = j.slot AND r.lane_id = j.lane_id
          AND r.lane_seq = j.lane_seq
       UNION ALL
       SELECT d.metadata, d.replaced_at FROM awa.deferred_jobs d
        WHERE j.lane_seq IS NULL AND d.job_id = j.id
       UNION ALL
       SELECT f.metadata, f.replaced_at FROM awa.finished_jobs f
        WHERE j.lane_seq IS NULL AND f.job_id = j.id
       LIMIT 1) x ON true
