-- name: rerun
-- Enqueues a copy of each job of the chunk. The operation's lock and the item that this
-- transaction records keep a job from being copied twice.
-- moves: nothing -> available | scheduled
-- params: to_queue, to_priority and spread_s (null: not given)
SELECT r.*
  FROM (SELECT ARRAY(SELECT i.id FROM picked k, unnest(k.items) i(id)
                      WHERE i.id NOT IN (SELECT id FROM drifted) ORDER BY 1) AS items) s
 CROSS JOIN progress p
 CROSS JOIN LATERAL awa.rerun_jobs(s.items, %(to_queue)s::text, %(to_priority)s::int,
                                   %(spread_s)s::float8, p.done, p.total, p.started_at) r


-- name: rerun_from_step
-- As rerun, for workflows whose copies keep the journal before a step.
-- moves: nothing -> available | scheduled
-- params: from_step, and those of rerun
SELECT r.*
  FROM (SELECT ARRAY(SELECT i.id FROM picked k, unnest(k.items) i(id)
                      WHERE i.id NOT IN (SELECT id FROM drifted)) AS items) s
 CROSS JOIN progress p
 CROSS JOIN LATERAL awa.rerun_workflows(
       s.items, %(from_step)s::text, %(to_queue)s::text, %(to_priority)s::int,
       %(spread_s)s::float8, p.done, p.total, p.started_at) r


-- name: steps_at_cut
-- Returns the names of the steps of the first matching workflows in their order, with what a rerun
-- from a step does with them: kept, again, or signal if it waits again. Null if it skips them.
-- `beside` counts the workflows in which the step was under way at the cut.
-- index: that of {jobs}; those of awa.cut_journal
-- bound: the journals of max_jobs jobs
-- params: from_step, max_jobs, and those of the filter
WITH cuts AS MATERIALIZED (
    SELECT k.id, c.refusal, c.kept, (c.cut).id AS cut_id, (c.cut).recorded_at AS cut_at,
           (c.cut).type = 'children' AS is_child
      FROM (SELECT j.id FROM {jobs} j WHERE j.metadata ? '_awa_workflow' AND {filter}
             LIMIT %(max_jobs)s) k,
           awa.cut_journal(k.id, %(from_step)s::text) c
)
SELECT awa.step_name(s.key) AS name, count(DISTINCT c.id) AS workflows,
       CASE WHEN c.refusal IS NOT NULL THEN NULL WHEN s.id = ANY (c.kept) THEN 'kept'
            WHEN s.type = 'signal' THEN 'signal' ELSE 'again' END AS fate,
       count(DISTINCT c.id) FILTER (WHERE b.is_beside) AS beside,
       min(c.id) FILTER (WHERE b.is_beside) AS example,
       (SELECT count(*) FROM cuts WHERE refusal IS NULL) AS copies,
       (SELECT count(*) FROM cuts) AS examined
  FROM cuts c CROSS JOIN LATERAL (
       SELECT x.id, x.key, x.type, x.recorded_at, row_number() OVER (ORDER BY x.id) AS no
         FROM awa.workflow_steps x WHERE x.workflow_id = c.id AND awa.is_step(x.type, x.function)) s
 CROSS JOIN LATERAL (SELECT s.type = 'children' AND s.id <> c.cut_id
                            AND (s.id < c.cut_id OR s.recorded_at = c.cut_at AND c.is_child))
       b(is_beside)
 GROUP BY 1, 3 ORDER BY min(s.no), 1


-- name: undo_rerun
-- Cancels the selected copies that haven't started.
-- moves: available | scheduled -> cancelled
SELECT r.* FROM chosen s CROSS JOIN LATERAL awa.cancel_copies(s.ids, s.lanes, s.seqs, s.slots) r


-- name: undone_copies
-- Returns the copies of a rerun that no undo has cancelled, as kinds/undone does.
-- index: batch_operation_items primary key; that of {current}
-- params: undo_of, undos (the earlier ones)
SELECT i.job_id AS id, j.kind, j.queue, j.state, j.priority, j.args, j.attempt,
       j.created_at, j.run_at, j.tags, j.metadata, j.errors,
       jsonb_build_object('state', 'cancelled') AS before,
       CASE WHEN j.id IS NULL THEN 'not_waiting' WHEN j.attempt > 0 THEN 'changed_since' END AS why
  FROM {items} i
  LEFT JOIN LATERAL {current} j ON j.id = i.job_id


-- name: earlier_reruns
-- Counts the matching jobs that are copies, and those that an earlier rerun has copied.
-- index: that of {jobs}; batch_operation_items primary key
-- bound: the matching jobs, and the items of the reruns that are kept
-- params: those of the filter
WITH matching AS MATERIALIZED (
    SELECT j.id, j.metadata ? '_awa_rerun_of' AS is_copy FROM {jobs} j WHERE {filter}
)
SELECT (SELECT count(*) FROM matching m WHERE m.is_copy) AS copies,
       (SELECT count(*) FROM (
               SELECT m.id FROM matching m WHERE EXISTS (
                      SELECT FROM awa.batch_operations o WHERE o.op_kind = 'rerun')
               INTERSECT
               SELECT i.job_id FROM awa.batch_operations o
                 JOIN awa.batch_operation_items i ON i.operation_id = o.id
                WHERE o.op_kind = 'rerun' AND i.state = 'processed') k) AS originals
