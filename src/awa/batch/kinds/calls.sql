-- name: changed_calls
-- Returns the number of jobs that a new kind or an undo changes, a sample of them as
-- kinds/edit_findings does, and the parameters of the old and the new tasks. {restored} is the text
-- of the arguments that an undo restores, or null.
-- index: the indexes of {jobs}
-- bound: the matching jobs; returns sample_jobs of them, and sample_bytes of arguments
-- params: to_kind (null: an undo), sample_jobs, sample_bytes, and the parameters of the filter
WITH matching AS MATERIALIZED (
    SELECT j.id, j.kind, j.args, j.metadata, {restored}::text AS restored FROM {jobs} j
     WHERE (j.kind <> %(to_kind)s::text OR {restored} IS NOT NULL) AND {filter}
), sample AS MATERIALIZED (
    SELECT s.kind, s.args, coalesce(s.restored, s.args::text) AS new_args,
           s.metadata -> 'celery' -> '_call' AS form,
           sum(octet_length(concat(s.args, s.restored))) OVER (ORDER BY hashint8(s.id)) AS bytes
      FROM (SELECT * FROM matching ORDER BY hashint8(id) LIMIT %(sample_jobs)s) s
)
SELECT (SELECT count(*) FROM matching) AS jobs,
       (SELECT json_agg(json_build_array(j.kind, j.args::text, j.new_args,
                                         j.form -> 'positional', j.form -> 'rest',
                                         j.form ? 'content'))
          FROM sample j WHERE j.bytes <= %(sample_bytes)s) AS calls,
       (SELECT json_object_agg(t.kind, t.parameters) FROM awa.task_keys t
         WHERE t.parameters IS NOT NULL
           AND (t.kind = %(to_kind)s::text OR t.kind IN (SELECT kind FROM sample))) AS parameters


-- name: takes_other_arguments
-- Returns whether a worker has described the new task, and an old task may differ from it.
-- index: task_keys primary key
-- params: to_kind, old_kinds
SELECT EXISTS (SELECT FROM awa.task_keys t, unnest(%(old_kinds)s::text[]) k(kind)
                 LEFT JOIN awa.task_keys o ON o.kind = k.kind
                WHERE t.kind = %(to_kind)s::text AND t.parameters IS NOT NULL
                  AND t.parameters IS DISTINCT FROM o.parameters) AS differs


-- name: django_calls
-- As kinds/changed_calls, for a few of the matching jobs that Django's backend has stored.
-- index: the indexes of {jobs}
-- bound: examined_jobs of the matching jobs; returns sample_jobs of them
-- params: examined_jobs, sample_jobs, and the parameters of the filter
WITH sample AS MATERIALIZED (
    SELECT m.kind, m.args
      FROM (SELECT j.kind, j.args FROM {jobs} j WHERE {filter} LIMIT %(examined_jobs)s) m
     WHERE CASE WHEN strpos(m.args::text, '"positional"') > 0
                THEN awa.is_django_call(awa.readable_args(m.args)) END
     LIMIT %(sample_jobs)s
)
SELECT count(*) AS jobs,
       json_agg(json_build_array(j.kind, j.args::text, NULL, NULL, NULL, NULL)) AS calls,
       (SELECT json_object_agg(t.kind, t.parameters) FROM awa.task_keys t
         WHERE t.parameters IS NOT NULL AND t.kind IN (SELECT kind FROM sample)) AS parameters
  FROM sample j
