-- name: values_of_jobs
-- Returns the fields of jobs that can have hidden values, the smallest jobs first.
-- index: the indexes of awa.job_places
-- bound: one look-up per id; returns max_bytes
-- params: ids, max_bytes
SELECT s.id, s.args, s.metadata, s.progress
  FROM (SELECT j.*, sum(j.bytes) OVER (ORDER BY j.bytes, j.id) AS bytes_so_far
          FROM unnest(%(ids)s::bigint[]) u(id) CROSS JOIN LATERAL (
               SELECT x.id, x.args, x.metadata, x.progress,
                      octet_length(concat(x.args, x.metadata, x.progress)) AS bytes
                 FROM awa.job_places x
                WHERE x.id = u.id AND pg_column_size(x.args) <= %(max_bytes)s OFFSET 0) j) s
 WHERE s.bytes_so_far <= %(max_bytes)s


-- name: jobs_of_rule_values
-- Returns a job for each value of a rule, in their order: one that has failed or is held under the
-- rule, or else a recent one with that value. Null if there is none.
-- index: rule_failures (rule_id, value_key, at), deferred_jobs_held_by_value
-- bound: the newest max_rows of each table for each distinct `per`, and only if they are needed
-- params: rules, pers, values, keys (null: the key of the value), max_rows, max_chars (of a value)
WITH recent AS MATERIALIZED (
    SELECT p.per, left(v.value, %(max_chars)s) AS value, max(j.job_id) AS job_id
      FROM ((SELECT e.job_id, e.kind, e.tags, e.args, e.metadata FROM awa.ready_entries e
              ORDER BY e.job_id DESC LIMIT %(max_rows)s)
            UNION ALL
            (SELECT d.job_id, d.kind, d.tags, d.args, d.metadata FROM awa.deferred_jobs d
              ORDER BY d.job_id DESC LIMIT %(max_rows)s)
            UNION ALL
            (SELECT f.job_id, f.kind, f.tags, f.args, f.metadata FROM awa.finished_jobs f
              ORDER BY f.job_id DESC LIMIT %(max_rows)s)) j,
           (SELECT DISTINCT unnest(%(pers)s::text[])) p(per),
           awa.rule_value(p.per, substr(p.per, 5), j.kind, j.tags, j.args, j.metadata) v(value)
     GROUP BY 1, 2
)
SELECT coalesce(
           (SELECT f.job_id FROM awa.rule_failures f
             WHERE f.rule_id = u.rule_id AND f.value_key = k.key ORDER BY f.at DESC LIMIT 1),
           (SELECT h.job_id FROM awa.held_by_value h
             WHERE h.rule_id = u.rule_id AND h.value_key = k.key LIMIT 1),
           (SELECT r.job_id FROM recent r WHERE r.per = u.per AND r.value = u.value)) AS job_id
  FROM unnest(%(rules)s::uuid[], %(pers)s::text[], %(values)s::text[], %(keys)s::bigint[])
       WITH ORDINALITY u(rule_id, per, value, key, place)
 CROSS JOIN LATERAL (SELECT coalesce(u.key, awa.value_key(u.value))) k(key)
 ORDER BY u.place
