-- name: steps
-- Returns a page of a journal, newest first, with one row per call, and the number of all calls.
-- A call can have a second entry that concludes it: for example, with the signal that a
-- `receive` got. Its key is the call's key with `!` appended (`OUTCOME` in journal.py).
-- index: workflow_steps (workflow_id, key), workflow_inbox (workflow_id, step_id),
--        finished_jobs_failed_children, both of workflow_values
-- bound: the entries of the workflow; the index entries of the page's failed children
-- params: id, before_id (null: from the newest), max_rows, sample (failed children read per step)
WITH calls AS MATERIALIZED (
    SELECT s.id FROM awa.workflow_steps s
     WHERE s.workflow_id = %(id)s AND s.type <> 'handled'
       -- A receive that has ended is listed by the entry that concludes it.
       AND (s.type <> 'receive' OR NOT EXISTS (
            SELECT FROM awa.workflow_steps o
             WHERE o.workflow_id = s.workflow_id AND o.key = s.key || '!' OFFSET 0))
)
SELECT s.id, s.key, s.type, s.function, s.recorded_at, s.wake_at, s.wake_at <= clock_timestamp() AS is_due,
       (SELECT count(*) FROM calls) AS total, s.child_count, lower(s.children) AS first_child,
       unless_large(v.value, 4) AS value, g.sent_by, c.*, child.kind, child.state AS child_state,
       left(child.errors -> -1 ->> 'error', 1000) AS error,
       child.errors -> -1 ->> 'kind' AS error_kind, o.function AS ended_by,
       o.id IS NOT NULL AS is_concluded, lower(o.children) AS enqueued_id,
       o.value::text = '"unhandled"' AS was_unhandled,
       s.type = 'children' AND EXISTS (
           SELECT FROM awa.workflow_steps x
            WHERE x.workflow_id = s.workflow_id
              AND x.key BETWEEN s.key || '#refused0' AND s.key || '#refused:') AS was_refused
  FROM (SELECT k.id FROM calls k WHERE k.id < %(before_id)s::bigint IS NOT FALSE
         ORDER BY k.id DESC LIMIT %(max_rows)s) p
 CROSS JOIN LATERAL (SELECT * FROM awa.workflow_steps x WHERE x.id = p.id OFFSET 0) s
  LEFT JOIN LATERAL (SELECT x.id, x.function, x.children, x.value FROM awa.workflow_steps x
                      WHERE x.workflow_id = s.workflow_id AND x.key = s.key || '!'
                        AND x.type = 'handled' OFFSET 0) o ON true
  LEFT JOIN LATERAL (SELECT x.sent_by, x.payload FROM awa.workflow_signals x
                      WHERE x.workflow_id = s.workflow_id AND x.id = s.signal_id OFFSET 0) g ON true
 CROSS JOIN LATERAL (
       SELECT CASE WHEN s.type = 'signal' THEN g.payload
                   WHEN s.function = 'awa.on_cancel' THEN s.value -> 'args'
                   WHEN s.child_count = 1 THEN (
                        SELECT x.value FROM awa.workflow_values x
                         WHERE x.workflow_id = s.workflow_id AND x.step_id = s.id)
                   ELSE s.value END AS value OFFSET 0) v
  LEFT JOIN LATERAL (SELECT * FROM awa.find_job(lower(s.children)) WHERE s.type = 'children')
       child ON true
  LEFT JOIN LATERAL (
       SELECT (SELECT coalesce(sum(i.delta), 0) FROM awa.workflow_inbox i
                WHERE i.workflow_id = s.workflow_id AND i.step_id = s.id) AS not_completed,
              (SELECT count(*) FROM awa.finished_jobs f
                WHERE f.parent_step = s.id AND f.state <> 'completed') AS unsuccessful,
              (SELECT avg((f.state = 'cancelled')::int)::float8
                 FROM (SELECT x.state FROM awa.finished_jobs x
                        WHERE x.parent_step = s.id AND x.state <> 'completed'
                        LIMIT %(sample)s) f) AS cancelled_share,
              (SELECT count(*) FROM awa.workflow_values x
                WHERE x.step_id = s.id AND x.error IS NOT NULL) AS deleted
        WHERE s.type = 'children' OFFSET 0) c ON true
 ORDER BY s.id DESC


-- name: waits
-- Returns what each of these jobs awaits, if it is a waiting workflow.
-- index: deferred_jobs primary key; the indexes of workflows/steps
-- bound: the awaited steps, and the index entries of their failed children
-- params: ids
SELECT d.job_id, d.metadata #> '{_awa_awaits,signals}' AS signals,
       d.metadata #>> '{_awa_awaits,until}' AS until,
       d.metadata -> '_awa_awaits' ? 'race' AS is_race, c.*
  FROM awa.deferred_jobs d
 CROSS JOIN LATERAL (
       SELECT coalesce(sum(s.child_count), 0) AS children, min(s.key) AS step,
              coalesce(sum((SELECT coalesce(sum(i.delta), 0) FROM awa.workflow_inbox i
                             WHERE i.workflow_id = d.job_id AND i.step_id = s.id)
                           - (SELECT count(*) FROM awa.finished_jobs f
                               WHERE f.parent_step = s.id AND f.state <> 'completed')),
                       0)::bigint AS open
         FROM jsonb_path_query(d.metadata, '$._awa_awaits.steps[*]') k
        CROSS JOIN LATERAL (SELECT x.id, x.key, x.child_count FROM awa.workflow_steps x
                             WHERE x.workflow_id = d.job_id AND x.key = k #>> '{}' OFFSET 0) s) c
 WHERE d.job_id = ANY (%(ids)b::bigint[]) AND d.state = 'scheduled'
   AND d.unknown_until IS DISTINCT FROM d.run_at  -- otherwise it waits for a worker
   AND jsonb_typeof(d.metadata -> '_awa_awaits') = 'object'


-- name: window_waits
-- Returns the workflow and the limit of each of these jobs that waits for a place in a window, and
-- the highest workflow above it that lacks its concurrency key.
-- index: deferred_jobs primary key; the indexes of awa.window_of and awa.ancestors_without_key
-- params: ids
SELECT d.job_id, w.workflow_id, w.places,
       (SELECT min(a.job_id) FROM awa.ancestors_without_key(w.workflow_id) a WHERE NOT a.is_kept)
           AS keyless_id
  FROM awa.deferred_jobs d, awa.window_of(d.job_id, d.parent_step) w
 WHERE d.job_id = ANY (%(ids)b::bigint[]) AND awa.awaits_turn(d.parent_step, d.run_at)


-- name: unreceived
-- Returns the oldest signals that a workflow hasn't received.
-- bound: as awa.kept_signals
-- params: id, max_rows
SELECT g.id, g.name, g.sent_at, g.sent_by, unless_large(g.payload, 4) AS payload, g.was_skipped
  FROM awa.kept_signals(%(id)s) g
 ORDER BY g.id LIMIT %(max_rows)s


-- name: health
-- Returns one row with a column for each report on the health of workflows.
-- index: workflow_inbox (added_at), workflow_chores (due_at), deferred_jobs_by_state,
--        workflow_steps_rejections
-- bound: max_rows retryable jobs; max_waiting workflows among max_rows rows of the inbox; the
--        journals of the latest max_rejections rejections
WITH unread AS (
    -- The age of the oldest unread event or due chore.
    SELECT greatest(0, extract(epoch FROM clock_timestamp() - least(
               (SELECT min(i.added_at) FROM awa.workflow_inbox i WHERE i.unread),
               (SELECT min(c.due_at) FROM awa.workflow_chores c))))::float8 AS age_s
), retryable AS (
    SELECT d.kind, d.metadata, d.errors FROM awa.deferred_jobs d
     WHERE nullif(d.state, 'scheduled') IS NOT NULL AND d.state = 'retryable'
     LIMIT %(max_rows)s
), changed AS (
    -- By kind, the workflows that wait for a retry because their code has changed. The CASE avoids
    -- reading the errors of other jobs.
    SELECT r.kind, count(*) AS jobs FROM retryable r
     WHERE CASE WHEN r.metadata ? '_awa_workflow'
           THEN r.errors -> -1 ->> 'kind' = 'WorkflowChanged' END
     GROUP BY r.kind
), oldest_waiting AS (
    SELECT d.job_id FROM awa.deferred_jobs d
     WHERE d.job_id = ANY (ARRAY(SELECT i.workflow_id FROM awa.workflow_inbox i
                                  ORDER BY i.workflow_id LIMIT %(max_rows)s))
       AND d.parent_step IS NULL AND d.metadata -> '_awa_awaits' ? 'steps'
     ORDER BY d.job_id LIMIT %(max_waiting)s
), blocked AS (
    -- For each of the oldest workflows that wait for children, a descendant that blocks it.
    SELECT to_jsonb(b) || jsonb_build_object('workflow_id', w.job_id) AS blocker
      FROM oldest_waiting w
     CROSS JOIN LATERAL (SELECT * FROM awa.blocking_jobs(w.job_id, 50) x
                          WHERE x.reason NOT IN ('signal', 'callback') LIMIT 1) b
), keyless AS (
    -- The failed workflows whose children have long waited for their key, because it is never free.
    SELECT DISTINCT a.job_id
      FROM (SELECT c.workflow_id FROM (SELECT * FROM awa.workflow_chores x
                                        ORDER BY x.due_at LIMIT %(max_rows)s) c
             WHERE c.action = 'regain'
               AND c.added_at < now() - make_interval(secs => %(key_wait_s)s)
             LIMIT %(max_waiting)s) c, awa.ancestors_without_key(c.workflow_id) a
     WHERE a.state = 'failed' AND NOT a.is_kept
), latest_rejections AS (
    SELECT s.*, count(*) OVER () AS examined,
           substr(awa.step_name(s.key), length('receive:') + 1) AS signal
      FROM (SELECT x.workflow_id, x.key, x.signal_id FROM awa.workflow_steps x
             WHERE x.type = 'rejected'
             ORDER BY x.id DESC LIMIT %(max_rejections)s) s
), rejected AS (
    -- By kind and signal, the workflows that still wait for a signal that they couldn't read.
    SELECT d.kind, r.signal, count(DISTINCT r.workflow_id) AS workflows,
           min(r.workflow_id) AS example, bool_and(r.examined < %(max_rejections)s) AS is_exact
      FROM latest_rejections r
     CROSS JOIN LATERAL (
           SELECT x.kind FROM awa.deferred_jobs x
            WHERE x.job_id = r.workflow_id
              AND x.metadata -> '_awa_awaits' -> 'signals' ? r.signal
              -- The signal was neither received later nor removed.
              AND NOT EXISTS (SELECT FROM awa.workflow_steps e
                               WHERE e.workflow_id = x.job_id AND e.signal_id = r.signal_id
                                 AND (e.type = 'signal' OR e.function IS NULL) OFFSET 0)
           OFFSET 0) d
     GROUP BY d.kind, r.signal
)
SELECT (SELECT u.age_s FROM unread u) AS unread_s,
       (SELECT coalesce(jsonb_object_agg(c.kind, c.jobs), '{}') FROM changed c) AS changed,
       (SELECT coalesce(jsonb_agg(b.blocker), '[]') FROM blocked b) AS blocked,
       ARRAY(SELECT k.job_id FROM keyless k ORDER BY k.job_id) AS keyless,
       (SELECT coalesce(jsonb_agg(r ORDER BY r.kind, r.signal), '[]') FROM rejected r) AS rejected


-- name: open_ids
-- Returns the ids of the workflows that haven't ended, and of such jobs with one of these kinds.
-- bound: all jobs that haven't ended
-- params: kinds
SELECT ARRAY(SELECT j.id FROM awa.jobs j
              WHERE j.state IN ('available', 'running', 'scheduled', 'retryable')
                AND (j.kind = ANY (%(kinds)s::text[]) OR j.metadata ? '_awa_workflow')
              ORDER BY j.id)


-- name: open_jobs
-- Returns the given jobs that haven't ended, with their arguments as text.
-- params: ids
SELECT j.id, j.kind, j.queue, j.state, j.priority, j.attempt, j.max_attempts, j.args::text AS args,
       j.tags, j.metadata, j.errors, j.run_at, j.created_at, j.attempted_at, j.finalized_at,
       extract(epoch FROM clock_timestamp())::float8 AS now_s
  FROM unnest(%(ids)b::bigint[]) u(id), awa.find_job(u.id) j
 WHERE j.state NOT IN ('completed', 'failed', 'cancelled')


-- name: waiting_children
-- Returns the last children of the open steps of some workflows, if they wait and aren't workflows.
-- index: workflow_steps primary key; the indexes of awa.open_steps and awa.find_job
-- bound: max_rows children of each open step
-- params: ids, max_rows
SELECT step.workflow_id, j.kind, j.args::text AS args, j.metadata,
       (SELECT entry.key FROM awa.workflow_steps entry WHERE entry.id = step.step_id) AS step
  FROM awa.open_steps(%(ids)b::bigint[]) step
 CROSS JOIN LATERAL (
       SELECT generate_series(greatest(lower(ids), upper(ids) - %(max_rows)s), upper(ids) - 1)
         FROM unnest(step.children) ids ORDER BY 1 DESC LIMIT %(max_rows)s) child(id)
 CROSS JOIN awa.find_job(child.id) j
 WHERE j.state IN ('available', 'scheduled', 'retryable') AND NOT j.metadata ? '_awa_workflow'


-- name: dead_letters
-- Returns the first dead letters that a retry of a workflow would leave failed.
-- bound: as awa.dead_descendants
-- params: id, max_rows
SELECT ARRAY(SELECT id FROM awa.dead_descendants(ARRAY[%(id)s::bigint]) id
              ORDER BY id LIMIT %(max_rows)s)


-- name: retry_refusal
-- Returns why awa.refuse_families will refuse an ended job from now on, and the workflow that is
-- the cause. It takes no lock, and counts on_cancel jobs that only wait for running work.
-- index: both of workflow_steps; finished_jobs primary key; workflow_chores (workflow_id, step_id)
-- bound: the job's entries, and the failed workflows above it
-- params: id
WITH RECURSIVE above(workflow_id, parent_step, why) AS (
    SELECT job.job_id, job.parent_step,
           CASE WHEN awa.compensated(ARRAY[job.job_id]) <> '{}' OR EXISTS (
                     SELECT FROM awa.workflow_chores chore
                      WHERE chore.workflow_id = job.job_id AND chore.action = 'compensate'
                        AND NOT chore.is_undoable) THEN 'workflow_compensated' END
      FROM awa.finished_jobs job WHERE job.job_id = %(id)s
    UNION ALL
    SELECT step.workflow_id, workflow.parent_step,
           CASE WHEN step.id IS NULL THEN 'workflow_gone'
                WHEN workflow.state = 'completed' OR EXISTS (
                     SELECT FROM awa.workflow_steps handled
                      WHERE handled.workflow_id = step.workflow_id
                        AND handled.key = step.key || '!') THEN 'workflow_continued'
                WHEN workflow.state = 'cancelled' THEN 'workflow_cancelled' END
      FROM above
      LEFT JOIN LATERAL (SELECT entry.* FROM awa.workflow_steps entry
                          WHERE entry.id = above.parent_step OFFSET 0) step ON true
      LEFT JOIN LATERAL (SELECT ended.state, ended.parent_step FROM awa.finished_jobs ended
                          WHERE ended.job_id = step.workflow_id OFFSET 0) workflow ON true
     WHERE above.why IS NULL AND above.parent_step IS NOT NULL
)
SELECT above.why, above.workflow_id FROM above WHERE above.why IS NOT NULL


-- name: child_histories
-- Returns for each of these steps when its last child ended, if all are still stored, and the
-- latest failures of its children, and changes by operators.
-- index: the indexes of awa.job_places; the primary keys of workflow_steps and job_changes
-- bound: the children of the steps; returns max_events of each sort for a step
-- params: ids (of steps), max_events
WITH children AS MATERIALIZED (
    SELECT step.id AS step_id, generate_series(lower(id_range), upper(id_range) - 1) AS id
      FROM awa.workflow_steps step, unnest(step.children) id_range
     WHERE step.id = ANY (%(ids)b::bigint[])
), jobs AS MATERIALIZED (
    SELECT job.id, job.finalized_at, job.errors FROM awa.job_places job
     WHERE job.id = ANY (ARRAY(SELECT children.id FROM children))
), steps AS (
    SELECT children.step_id,
           CASE WHEN count(jobs.finalized_at) = count(*) THEN max(jobs.finalized_at) END
               AS ended_at, array_agg(children.id) AS ids,
           jsonb_agg(jsonb_build_object('id', jobs.id, 'errors', jobs.errors))
               FILTER (WHERE jobs.errors <> '[]') AS failing
      FROM children LEFT JOIN jobs USING (id) GROUP BY children.step_id
)
SELECT steps.step_id, steps.ended_at, ARRAY(
           (SELECT jsonb_build_object(
                       'at', failure.at, 'job_id', job -> 'id', 'attempt', error -> 'attempt',
                       'kind', error ->> 'kind', 'error', left(error ->> 'error', 1000))
              FROM jsonb_array_elements(steps.failing) job,
                   jsonb_array_elements(job -> 'errors') error,
                   awa.iso_time(error ->> 'at') failure(at)
             -- A fan-out only counts its cancelled children.
             WHERE failure.at IS NOT NULL
               AND (cardinality(steps.ids) = 1 OR error ->> 'kind' <> 'Cancelled')
             ORDER BY failure.at DESC LIMIT %(max_events)s)
           UNION ALL
           (SELECT jsonb_build_object('at', change.at, 'job_id', change.job_id, 'change',
                                      change.change, 'actor', change.actor, 'login', change.login)
              FROM awa.job_changes change WHERE change.job_id = ANY (steps.ids)
             ORDER BY change.at DESC LIMIT %(max_events)s)) AS events
  FROM steps
