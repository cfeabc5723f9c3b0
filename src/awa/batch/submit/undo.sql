-- name: ended_at
-- The time at which the job `j` of an undo has ended.
-- index: finished_jobs primary key
CASE WHEN j.state IN ('failed', 'cancelled')
     THEN (SELECT f.finalized_at FROM awa.finished_jobs f WHERE f.job_id = j.id) END


-- name: gone_ids
-- Lists the first jobs `j` that no longer wait. A later search would also find the jobs that have
-- started since, although they were counted as waiting.
(array_agg(j.id) FILTER (WHERE j.why = 'not_waiting'))[:{limit}]


-- name: undo_gone
-- Returns why changed jobs no longer wait: running, ended or deleted.
-- index: the indexes of awa.explain_not_waiting
-- bound: the given jobs; the caller sets a short statement timeout
-- params: ids
SELECT e.reason, count(*) AS jobs
  FROM awa.explain_not_waiting(%(ids)s::bigint[]) e
 GROUP BY e.reason


-- name: undo_sample
-- Returns the first jobs that can be undone, with their old values.
-- index: the indexes of {jobs}
-- bound: the changed jobs, and the backlog if there are many; returns `limit` rows
-- params: limit, and the parameters of {jobs}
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


-- name: active_rule
-- Returns an active rule whose id begins with these hexadecimal digits.
-- bound: the active rules
-- params: prefix
SELECT r.id, a.changes_jobs
  FROM awa.active_rules r JOIN awa.rule_actions a USING (action)
 WHERE starts_with(replace(r.id::text, '-', ''), %(prefix)s)
 LIMIT 1


-- name: among_few
-- Selects the jobs `j` of {items} by looking up each.
j.id = ANY (ARRAY(SELECT i.job_id FROM ({items}) i))


-- name: among_many
-- Selects the jobs `j` of {items} while all jobs are read.
j.id <@ (SELECT range_agg(int8range(i.job_id, i.job_id + 1)) FROM ({items}) i)


-- name: ordered_job
-- Returns a job with an ordering key that an operation has changed.
-- index: batch_operation_blocks primary key
-- bound: the changed jobs; the caller sets a short statement timeout
-- params: id
SELECT i.job_id FROM awa.batch_operation_items i
 WHERE i.operation_id = %(id)s AND i.state = 'processed'
   AND (awa.stored_keys(i.job_id)).route_shard IS NOT NULL
 LIMIT 1


-- name: same_effect
-- Returns the ordinary operations that would do to some of the jobs what their undo does.
-- index: the indexes of {jobs}
-- bound: the changed jobs, and the backlog if there are many
-- params: limit, and the parameters of {jobs}
SELECT e.op_kind, e.spec, range_agg(int8range(j.id, j.id + 1))::text AS ids
  FROM {jobs} j
 CROSS JOIN LATERAL (
       SELECT 'cancel', jsonb_build_object() WHERE j.before ->> 'state' = 'cancelled'
       UNION ALL
       SELECT 'set_kind', jsonb_build_object('kind', j.before -> 'kind') WHERE j.before ? 'kind'
       ) e(op_kind, spec)
 WHERE {filter}
 GROUP BY 1, 2 ORDER BY count(*) DESC, 1, 2
 LIMIT %(limit)s


-- name: later_cancellations
-- Returns the operations that keep an operation's jobs from being restored, the newest first.
-- index: reselected_jobs_by_operation; batch_operation_blocks and finished_jobs primary keys
-- bound: the jobs that later cancellations have selected again
-- params: id, among (job ids; null: any), limit
SELECT step.id, step.submitted_by, count(*) AS jobs
  FROM awa.batch_operations later
 CROSS JOIN LATERAL (SELECT * FROM awa.reselected_jobs k
                      WHERE k.operation_id = later.id AND k.is_in_force OFFSET 0) again
 CROSS JOIN awa.item_of(%(id)s, again.job_id) item
  JOIN awa.batch_operations step ON step.id = again.last_step
 WHERE later.reselected > 0
   AND later.updated_at > (SELECT o.submitted_at FROM awa.batch_operations o WHERE o.id = %(id)s)
   AND (%(among)s::int8multirange IS NULL OR again.job_id <@ %(among)s::int8multirange)
   AND item.state = 'processed' AND item.lane_id IS NULL
   AND CASE WHEN item.before ? 'may_finish'
            THEN awa.why_attempt_stays_last(%(id)s, item.job_id) = 'cancelled_again'
            ELSE again.at > item.processed_at AND EXISTS (
                 SELECT FROM awa.finished_jobs job
                  WHERE job.job_id = item.job_id AND job.finalized_at <= item.processed_at
                 OFFSET 0) END
 GROUP BY step.id
 ORDER BY step.submitted_at DESC
 LIMIT %(limit)s
