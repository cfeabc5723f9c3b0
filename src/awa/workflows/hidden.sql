-- name: step_names
-- Returns the names of the steps of a job and of its workflow, and whether the job is such a step.
-- index: workflow_steps (workflow_id, key)
-- bound: the entries of two journals
-- params: id, parent_id
SELECT regexp_replace(s.key, '^.*#\d+/|#\d+(!\d*)?$', '', 'g') AS name,
       bool_or(s.type = 'children' AND s.children @> %(id)s::bigint) AS is_own
  FROM awa.workflow_steps s WHERE s.workflow_id IN (%(id)s::bigint, %(parent_id)s::bigint)
 GROUP BY 1


-- name: step_values
-- Returns the results and payloads of the steps in both journals that have one of the names.
-- index: the indexes of workflows/steps
-- bound: the entries of two journals; returns max_rows values of max_bytes
-- params: id, parent_id, names, max_rows, max_bytes
SELECT n.name, v.value
  FROM awa.workflow_steps s
 CROSS JOIN regexp_replace(s.key, '^.*#\d+/|#\d+(!\d*)?$', '', 'g') n(name)
 CROSS JOIN LATERAL (
       SELECT s.value WHERE s.type = 'step'
       UNION ALL
       SELECT x.value FROM awa.workflow_values x
        WHERE x.workflow_id = s.workflow_id AND x.step_id = s.id
       UNION ALL
       SELECT x.payload FROM awa.workflow_signals x
        WHERE x.workflow_id = s.workflow_id AND x.id = s.signal_id) v
 WHERE s.workflow_id IN (%(id)s::bigint, %(parent_id)s::bigint) AND n.name = ANY (%(names)s::text[])
   AND octet_length(v.value::text) <= %(max_bytes)s
 LIMIT %(max_rows)s
