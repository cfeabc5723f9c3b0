-- name: relatives
-- Counts the relatives of the workflows with a journal among the matching jobs.
-- index: the indexes of {jobs}; the indexes of awa.open_steps; finished_jobs_failed_children
-- bound: as request/preview_counts; the caller sets a short statement timeout
-- params: the parameters of the filter
WITH RECURSIVE started AS MATERIALIZED (
    SELECT awa.with_journal(ARRAY(
        SELECT j.id FROM {jobs} j WHERE j.metadata ? '_awa_workflow' AND {filter})) AS ids
), steps AS MATERIALIZED (
    SELECT (SELECT sum(i.delta) FROM awa.workflow_inbox i
             WHERE i.workflow_id = s.workflow_id AND i.step_id = s.step_id) AS open, e.*
      FROM started w CROSS JOIN LATERAL awa.open_steps(w.ids) s
     CROSS JOIN LATERAL (
           SELECT count(*) AS ended,
                  count((SELECT true FROM awa.dlq_entries q WHERE q.job_id = f.job_id)) AS letters
             FROM awa.finished_jobs f WHERE f.parent_step = s.step_id AND f.state <> 'completed') e
), revived(id, has_expired) AS (
    SELECT unnest(w.ids), false FROM started w
    UNION
    SELECT f.* FROM revived r CROSS JOIN LATERAL awa.open_steps(ARRAY[r.id]) s
     CROSS JOIN LATERAL (
           SELECT x.job_id, awa.expiry_of_retry(x.metadata, x.created_at, now()) IS NOT NULL
                            OR x.state = 'cancelled' AND x.metadata -> '_awa_expires' = 'null'
             FROM awa.finished_jobs x
            WHERE x.parent_step = s.step_id AND x.state <> 'completed'
              AND x.metadata ?| '{{_awa_workflow,_awa_expires}}' OFFSET 0) f
)
SELECT (SELECT awa.count_cancel_jobs(w.ids) FROM started w) AS on_cancel,
       (SELECT count(*) FROM revived r WHERE r.has_expired) AS expired,
       awa.positions_in(awa.overtaken_jobs(ARRAY(
           SELECT f.job_id FROM revived r, awa.open_steps(ARRAY[r.id]) s, LATERAL (
                  SELECT x.job_id FROM awa.finished_jobs x
                   WHERE x.parent_step = s.step_id AND x.state <> 'completed'
                     AND x.concurrency_limit = 1 OFFSET 0) f))) AS overtaken,
       (SELECT coalesce(sum(s.open - s.ended), 0)::bigint FROM steps s) AS open,
       (SELECT coalesce(sum(s.ended - s.letters), 0)::bigint FROM steps s) AS failed,
       dead.letters, dead.ids[:100] AS letter_ids
  FROM (SELECT count(*) AS letters, array_agg(id ORDER BY id) AS ids
          FROM started w, awa.dead_descendants(w.ids) id) dead


-- name: undone_relatives
-- Counts the children that were cancelled with an operation's workflows, and the jobs of
-- awa.on_cancel that the open copies of a rerun have recorded.
-- index: the primary keys of batch_operation_blocks and finished_jobs
-- bound: cancelled_children, and the items of a rerun; the caller sets a short statement timeout
-- params: id (the operation)
SELECT count(c.before) AS restored,
       awa.count_cancel_jobs(ARRAY(
           SELECT w.id FROM unnest(awa.with_journal(ARRAY(
                  SELECT x.changed_id FROM awa.batch_operation_items x
                   WHERE x.operation_id = %(id)s AND x.state = 'processed' AND 'rerun' = (
                         SELECT o.op_kind FROM awa.batch_operations o WHERE o.id = %(id)s)))) w(id)
            WHERE NOT EXISTS (SELECT FROM awa.finished_jobs e WHERE e.job_id = w.id OFFSET 0)))
           AS on_cancel
  FROM awa.cancelled_children c JOIN awa.finished_jobs f USING (job_id, finalized_at)
  JOIN awa.item_of(%(id)s, c.workflow_id) i ON i.state = 'processed'
 WHERE NOT EXISTS (SELECT FROM awa.repeated_cancellations() again
                    WHERE again.job_id = c.job_id AND again.at > c.finalized_at)
   AND NOT EXISTS (SELECT FROM awa.repeated_cancellations() again
                    WHERE again.job_id = i.job_id AND again.at > i.processed_at)
