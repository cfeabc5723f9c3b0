-- name: signal
-- Sends a signal to the selected workflows. The item that this transaction records keeps a workflow
-- from getting it twice.
-- index: the indexes of awa.signal_waiting and awa.send_signal
-- params: id (operation), signal, payload, and the parameters of the filter
WITH lookup AS MATERIALIZED (
    SELECT p.rest AS ids FROM chunk p
), signal AS MATERIALIZED (
    SELECT %(signal)s::text AS name, %(payload)s::jsonb::json AS payload,
           coalesce(nullif(left(o.submitted_by, 200), ''), 'an operation') AS sent_by
      FROM awa.batch_operations o WHERE o.id = %(id)s
), waiting AS MATERIALIZED (
    SELECT w.*
      FROM jobs_to_change c, signal s, awa.signal_waiting(c.ids, s.name, s.payload, s.sent_by) w
), running AS MATERIALIZED (
    SELECT j.id, CASE WHEN ({filter}) IS NOT TRUE THEN 'filter_drift'
                      WHEN (j.metadata ? '_awa_workflow') IS NOT TRUE THEN 'not_a_workflow'
                      ELSE (awa.send_signal(j.id, s.name, s.payload, s.sent_by)).refused END
      FROM ({lane_rows} OFFSET 0) j, signal s
     WHERE j.state = 'running' AND j.id NOT IN (SELECT id FROM skipped_jobs)
)
SELECT r.* FROM (SELECT * FROM waiting UNION ALL SELECT * FROM running) k,
       awa.not_moved(k.id, CASE WHEN k.refused IS NULL THEN 'moved'
           WHEN k.refused = 'full' THEN 'too_many_signals'
           WHEN k.refused = 'missing' THEN 'not_found'
           WHEN k.refused IN ('completed', 'failed', 'ending') THEN 'finished'
           ELSE k.refused END) r


-- name: signal_receivers
-- Counts the matching workflows that don't wait for a signal, and those that have one already.
-- index: the indexes of {jobs}; the indexes of awa.kept_signals
-- bound: the matching jobs, and their signals
-- params: signal, and the parameters of the filter
SELECT count(*) FILTER (WHERE (j.metadata -> '_awa_awaits' -> 'signals' ? %(signal)s::text)
                              IS NOT TRUE) AS not_waiting,
       count((SELECT true FROM awa.kept_signals(j.id) g WHERE g.name = %(signal)s::text LIMIT 1))
           AS unreceived
  FROM {jobs} j WHERE j.metadata ? '_awa_workflow' AND {filter}


-- name: copies_ahead_of_originals
-- Returns the first matching copies that would get a signal more often than the journal of their
-- original has it, each with the number of all of them. A copy may have inherited earlier signals.
-- index: the indexes of {jobs}; workflow_steps (workflow_id, key), workflow_signals primary key
-- bound: the matching jobs, and the journals of the copies and their originals
-- params: signal, max_ids, and the parameters of the filter
WITH copies AS MATERIALIZED (
    SELECT j.id, awa.original_of(j.metadata) AS original_id FROM {jobs} j
     WHERE j.metadata ? '_awa_workflow' AND j.metadata ? '_awa_rerun_of' AND {filter}
)
SELECT c.id, count(*) OVER () AS total
  FROM copies c CROSS JOIN LATERAL (
       SELECT count(*) FILTER (WHERE s.workflow_id = c.id) AS by_copy,
              count(*) FILTER (WHERE s.workflow_id = c.original_id) AS by_original
         FROM awa.workflow_steps s
        WHERE s.workflow_id = ANY (ARRAY[c.id, c.original_id]) AND s.type = 'signal'
          AND EXISTS (SELECT FROM awa.workflow_signals g
                       WHERE g.workflow_id = s.workflow_id AND g.id = s.signal_id
                         AND g.name = %(signal)s::text OFFSET 0)) received
 WHERE received.by_copy >= received.by_original
 ORDER BY c.id LIMIT %(max_ids)s


-- name: awaited_signals
-- Returns the signals for which most of the matching workflows wait.
-- index: the indexes of {jobs}
-- bound: the matching jobs
-- params: max_names, and the parameters of the filter
SELECT s.name, count(*) AS workflows
  FROM (SELECT j.metadata -> '_awa_awaits' -> 'signals' AS names FROM {jobs} j WHERE {filter}) k,
       jsonb_array_elements_text(CASE jsonb_typeof(k.names) WHEN 'array' THEN k.names END) s(name)
 GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT %(max_names)s
