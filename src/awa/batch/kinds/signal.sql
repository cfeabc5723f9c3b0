-- name: signal
-- Sends a signal to the selected workflows. The item that this transaction records keeps a workflow
-- from getting it twice.
-- index: those of awa.signal_waiting and awa.send_signal
-- params: id (operation), signal, payload, and those of the filter
WITH wanted AS MATERIALIZED (
    SELECT p.rest AS ids FROM picked p
), signal AS MATERIALIZED (
    SELECT %(signal)s::text AS name, %(payload)s::jsonb::json AS payload,
           coalesce(nullif(left(o.submitted_by, 200), ''), 'an operation') AS sent_by
      FROM awa.batch_operations o WHERE o.id = %(id)s
), waiting AS MATERIALIZED (
    SELECT w.* FROM chosen c, signal s, awa.signal_waiting(c.ids, s.name, s.payload, s.sent_by) w
), running AS MATERIALIZED (
    SELECT j.id, CASE WHEN ({filter}) IS NOT TRUE THEN 'filter_drift'
                      WHEN (j.metadata ? '_awa_workflow') IS NOT TRUE THEN 'not_a_workflow'
                      ELSE (awa.send_signal(j.id, s.name, s.payload, s.sent_by)).refused END
      FROM ({lane_rows} OFFSET 0) j, signal s
     WHERE j.state = 'running' AND j.id NOT IN (SELECT id FROM drifted)
)
SELECT r.* FROM (SELECT * FROM waiting UNION ALL SELECT * FROM running) k,
       awa.not_moved(k.id, CASE WHEN k.refused IS NULL THEN 'moved'
           WHEN k.refused = 'full' THEN 'too_many_signals'
           WHEN k.refused = 'missing' THEN 'not_found'
           WHEN k.refused IN ('completed', 'failed', 'ending') THEN 'finished'
           ELSE k.refused END) r


-- name: signal_receivers
-- Counts the matching workflows that don't wait for a signal, and those that have one already.
-- index: that of {jobs}; those of awa.kept_signals
-- bound: the matching jobs, and their signals
-- params: signal, and those of the filter
SELECT count(*) FILTER (WHERE (j.metadata -> '_awa_awaits' -> 'signals' ? %(signal)s::text)
                              IS NOT TRUE) AS not_waiting,
       count((SELECT true FROM awa.kept_signals(j.id) g WHERE g.name = %(signal)s::text LIMIT 1))
           AS unreceived
  FROM {jobs} j WHERE j.metadata ? '_awa_workflow' AND {filter}


-- name: awaited_signals
-- Returns the signals for which most of the matching workflows wait.
-- index: that of {jobs}
-- bound: the matching jobs
-- params: max_names, and those of the filter
SELECT s.name, count(*) AS workflows
  FROM (SELECT j.metadata -> '_awa_awaits' -> 'signals' AS names FROM {jobs} j WHERE {filter}) k,
       jsonb_array_elements_text(CASE jsonb_typeof(k.names) WHEN 'array' THEN k.names END) s(name)
 GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT %(max_names)s
