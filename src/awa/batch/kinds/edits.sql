-- name: undo_edits
-- Restores the edited values of the selected jobs, if they are as the edit left them.
-- moves: available | scheduled | retryable | failed | cancelled -> the same
-- params: undo_of (the edit)
SELECT r.*
  FROM jobs_to_change s
 CROSS JOIN LATERAL awa.undo_edits(%(undo_of)s, s.ids, s.lanes, s.seqs, s.slots) r


-- name: undone_edits
-- Returns the jobs that an edit changed and no undo has restored, as kinds/undone does.
-- index: batch_operation_blocks primary key; the indexes of {current} and awa.keys_of_job
-- params: undo_of, undos (the earlier ones)
SELECT i.job_id AS id, j.kind, j.queue, j.state, j.priority, j.args, j.attempt,
       j.created_at, j.run_at, j.tags, j.metadata, j.errors, i.before,
       CASE WHEN j.id IS NULL THEN 'not_waiting'
            WHEN i.before ? 'args' AND (
                 x.metadata ? '_awa_awaits' OR (x.metadata ? '_awa_workflow') IS TRUE
                 AND cardinality(awa.with_journal(ARRAY[j.id])) > 0)
                 AND NOT awa.keeps_journal(
                     j.id, j.kind, (i.before ->> 'args')::json,
                     (SELECT o.spec FROM awa.batch_operations o WHERE o.id = %(undo_of)s))
                 THEN 'workflow_started'
            ELSE awa.edit_undo_skip_reason(i.before, i.attempt, i.processed_at, j.kind, j.args,
                                           x.concurrency_limit, j.attempt, x.replaced_at) END AS why
  FROM {items} i
  LEFT JOIN LATERAL {current} j ON j.id = i.job_id
  -- A job that has the same position has neither run nor been replaced.
  LEFT JOIN LATERAL (SELECT k.* FROM awa.keys_of_job(j.id, j.lane_id, j.lane_seq, j.slot) k
                      WHERE (j.lane_seq = i.lane_seq) IS NOT TRUE OR i.before ? 'instead_of_limit'
                     OFFSET 0) x ON true
