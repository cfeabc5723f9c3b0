-- name: rerun
-- Enqueues a copy of each job of the chunk. The operation's lock and the item that this
-- transaction records keep a job from being copied twice.
-- moves: nothing -> available | scheduled
-- params: to_queue, to_priority and spread_s (null: not given)
SELECT r.*
  FROM (SELECT ARRAY(SELECT i.id FROM chunk k, unnest(k.items) i(id)
                      WHERE i.id NOT IN (SELECT id FROM skipped_jobs) ORDER BY 1) AS items) s
 CROSS JOIN operation_progress p
 CROSS JOIN LATERAL awa.rerun_jobs(s.items, %(to_queue)s::text, %(to_priority)s::int,
                                   %(spread_s)s::float8, p.done, p.total, p.started_at) r


-- name: rerun_from_step
-- As rerun, for workflows whose copies keep the journal before a step.
-- moves: nothing -> available | scheduled
-- params: from_step, ended, and the parameters of rerun
-- Somebody may retry a failed workflow, so an operation that takes those copies only locked jobs.
SELECT r.*
  FROM (SELECT ARRAY(SELECT i.id
                       FROM chunk k, unnest(CASE WHEN %(ended)s THEN k.ids ELSE k.items END) i(id)
                      WHERE i.id NOT IN (SELECT id FROM skipped_jobs)) AS items) s
 CROSS JOIN operation_progress p
 CROSS JOIN LATERAL awa.rerun_workflows(
       s.items, %(from_step)s::text, %(to_queue)s::text, %(to_priority)s::int,
       %(spread_s)s::float8, p.done, p.total, p.started_at) r


-- name: steps_at_cut
-- Returns the names of the steps of the first matching workflows in their order, with what a rerun
-- from a step does with them: kept, again, or signal if it waits again. Null if it skips them.
-- `beside` counts the workflows in which the step ran concurrently with the cut, or may have.
-- `calls` counts the different calls of the step with that fate, such as invoice#2 and invoice#3.
-- index: the indexes of {jobs}; the indexes of awa.cut_journal; workflow_steps primary key
-- bound: the journals of max_jobs jobs
-- params: from_step, max_jobs, and the parameters of the filter
WITH cuts AS MATERIALIZED (
    SELECT k.id, c.refusal, c.kept, c.cut
      FROM (SELECT j.id FROM {jobs} j WHERE j.metadata ? '_awa_workflow' AND {filter}
             LIMIT %(max_jobs)s) k,
           awa.cut_journal(k.id, %(from_step)s::text) c
), steps AS (
    SELECT c.id AS workflow_id, s.id, s.key, s.no,
           CASE WHEN c.refusal IS NOT NULL THEN NULL
                WHEN s.id = ANY (c.kept) AND NOT s.has_failed_workflow THEN 'kept'
                WHEN s.type = 'signal' THEN 'signal' ELSE 'again' END AS fate,
           CASE WHEN s.id < (c.cut).id AND s.id <> ALL (c.kept) AND s.type = 'children' THEN true
                ELSE s.is_certain END AS is_certain  -- null unless it ran beside the cut
      FROM cuts c CROSS JOIN LATERAL (
           SELECT x.*, b.is_certain
             FROM (SELECT e.id, e.key, e.type, row_number() OVER (ORDER BY e.id) AS no,
                          CASE WHEN e.type <> 'failed_step' THEN false
                               ELSE awa.awaits_retry(c.id, e.key) END AS has_failed_workflow
                     FROM awa.workflow_steps e
                    WHERE e.workflow_id = c.id AND awa.is_step(e.type, e.function)) x
             FULL JOIN (SELECT y.* FROM awa.steps_beside(c.cut) y WHERE c.refusal IS NULL) b
               ON b.id = x.id OFFSET 0) s  -- full: no nested loop
)
SELECT awa.step_name(s.key) AS name, count(DISTINCT s.workflow_id) AS workflows, s.fate,
       count(DISTINCT s.workflow_id) FILTER (WHERE s.is_certain IS NOT NULL) AS beside,
       min(s.workflow_id) FILTER (WHERE s.is_certain IS NOT NULL) AS example,
       bool_and(s.is_certain) AS is_certain, count(DISTINCT awa.call_of(s.key)) AS calls,
       (SELECT awa.call_of(e.key) FROM awa.workflow_steps e WHERE e.id = min(s.id)) AS first_call,
       (SELECT count(*) FROM cuts WHERE refusal IS NULL) AS copies,
       (SELECT count(*) FROM cuts) AS examined
  FROM steps s GROUP BY 1, 3 ORDER BY min(s.no), 1, 3


-- name: steps_unless_found
-- Returns whether a matching workflow has a step. If none has, also returns whether any workflow
-- matches, their kinds, and their steps as `awa workflow show` names them, with repeated calls last.
-- index: the indexes of {jobs}; workflow_steps (workflow_id, key)
-- bound: the matching jobs and their journals, up to the first that has the step
-- params: from_step, max_jobs (whose steps are listed), max_names, and the parameters of the filter
WITH workflows AS MATERIALIZED (
    SELECT j.id, j.kind FROM {jobs} j WHERE j.metadata ? '_awa_workflow' AND {filter}
), with_step AS MATERIALIZED (
    SELECT FROM workflows w CROSS JOIN LATERAL (
           SELECT FROM awa.workflow_steps s
            WHERE s.workflow_id = w.id AND awa.names_step(%(from_step)s::text, s.key)
              AND awa.is_step(s.type, s.function) LIMIT 1) s
     LIMIT 1
)
SELECT EXISTS (SELECT FROM with_step) AS is_found, EXISTS (SELECT FROM workflows) AS has_workflows,
       ARRAY(SELECT DISTINCT w.kind FROM workflows w
              WHERE NOT EXISTS (SELECT FROM with_step)) AS kinds,
       ARRAY(SELECT s.name || CASE WHEN s.number = '#1' THEN '' ELSE s.number END
               FROM (SELECT id FROM workflows LIMIT %(max_jobs)s) w
              CROSS JOIN LATERAL (
                    SELECT x.id, regexp_replace(awa.step_name(x.key), '^receive:', '') AS name,
                           substring(awa.call_of(x.key) FROM '#[0-9]+$') AS number
                      FROM awa.workflow_steps x
                     WHERE x.workflow_id = w.id AND awa.is_step(x.type, x.function) OFFSET 0) s
              WHERE NOT EXISTS (SELECT FROM with_step)
              GROUP BY s.name, s.number ORDER BY s.number <> '#1', min(s.id)
              LIMIT %(max_names)s) AS steps


-- name: kind_has_step
-- Returns whether a stored workflow of one of these kinds has a step, whatever its state.
-- index: one look-up for each journal entry of that step (views/find_job.sql)
-- bound: all journals, up to the first such workflow; the caller sets a short statement timeout
-- params: from_step, kinds
SELECT EXISTS (
       SELECT FROM (SELECT x.workflow_id FROM awa.workflow_steps x
                     WHERE awa.names_step(%(from_step)s::text, x.key)
                       AND awa.is_step(x.type, x.function) OFFSET 0) s
        CROSS JOIN LATERAL awa.find_job(s.workflow_id) j
        WHERE j.kind = ANY (%(kinds)s::text[]))


-- name: with_step
-- Returns the first matching workflows that have a step, each with the number of all of them.
-- index: the indexes of {jobs}; workflow_steps (workflow_id, key)
-- bound: the matching jobs and their journals
-- params: from_step, max_ids, and the parameters of the filter
WITH workflows AS MATERIALIZED (
    SELECT j.id FROM {jobs} j WHERE j.metadata ? '_awa_workflow' AND {filter}
)
SELECT w.id, count(*) OVER () AS total
  FROM workflows w
 WHERE EXISTS (SELECT FROM awa.workflow_steps s
                WHERE s.workflow_id = w.id AND awa.names_step(%(from_step)s::text, s.key)
                  AND awa.is_step(s.type, s.function) OFFSET 0)
 ORDER BY w.id LIMIT %(max_ids)s


-- name: ended_items
-- Returns the ended jobs of an operation, unless it is one part of a fleet's operation.
-- index: batch_operation_blocks, finished_jobs and fleet_operations primary keys
-- bound: the items of the operation
-- params: id
(SELECT f.job_id AS id, f.kind, f.metadata FROM awa.batch_operation_items i
  CROSS JOIN LATERAL (SELECT x.* FROM awa.finished_jobs x WHERE x.job_id = i.job_id OFFSET 0) f
  WHERE i.operation_id = %(id)s
    AND NOT EXISTS (SELECT FROM awa.fleet_operations p WHERE p.operation_id = %(id)s))


-- name: undo_rerun
-- Cancels the selected copies that haven't started.
-- moves: available | scheduled -> cancelled
SELECT r.*
  FROM jobs_to_change s
 CROSS JOIN LATERAL awa.cancel_copies(s.ids, s.lanes, s.seqs, s.slots) r


-- name: undone_copies
-- Returns the copies of a rerun that no undo has cancelled, as kinds/undone does.
-- index: batch_operation_blocks primary key; the indexes of {current}
-- params: undo_of, undos (the earlier ones)
SELECT i.job_id AS id, j.kind, j.queue, j.state, j.priority, j.args, j.attempt,
       j.created_at, j.run_at, j.tags, j.metadata, j.errors,
       jsonb_build_object('state', 'cancelled') AS before,
       CASE WHEN j.id IS NULL THEN 'not_waiting' WHEN j.attempt > 0 THEN 'changed_since' END AS why
  FROM {items} i
  LEFT JOIN LATERAL {current} j ON j.id = i.job_id


-- name: earlier_reruns
-- Counts the matching jobs that are copies, and those that an earlier rerun has copied.
-- index: the indexes of {jobs}; batch_operation_blocks primary key
-- bound: the matching jobs, and the items of the reruns that are kept
-- params: the parameters of the filter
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
