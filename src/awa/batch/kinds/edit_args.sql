-- name: edit_args
-- Changes the arguments of the selected jobs.
-- moves: available | scheduled | retryable | failed | cancelled -> the same
-- params: id (operation)
-- The spec is read here, because the values of this statement are part of its text, which the
-- server may log.
SELECT r.*
  FROM jobs_to_change s
 CROSS JOIN LATERAL awa.edit_arguments(
       s.ids, s.lanes, s.seqs, s.slots,
       (SELECT o.spec FROM awa.batch_operations o WHERE o.id = %(id)s)) r
UNION ALL
SELECT r.*
  FROM chunk, awa.running_rows(chunk.rest, ARRAY(SELECT id FROM skipped_jobs)) j,
       awa.edit_steps((SELECT o.spec FROM awa.batch_operations o WHERE o.id = %(id)s)) steps,
       awa.skip_running(%(id)s, j.job_id, j.args::text = awa.edited_args(
           j.args, steps.paths, steps.sources, steps.new_values)::text) r


-- name: new_args
-- The arguments of the job `j` after an edit.
-- params: edits (the spec)
awa.edited_args(j.args, (SELECT paths FROM awa.edit_steps(%(edits)s)),
                (SELECT sources FROM awa.edit_steps(%(edits)s)),
                (SELECT new_values FROM awa.edit_steps(%(edits)s)))


-- name: unchanged_edit_args
-- Selects jobs whose arguments the edit doesn't change. Their items become noop.
-- params: the parameters of {new_args}
-- Looking at one value that is set is much quicker than editing. The job changes if that value is
-- missing (here a lone quote), or differs and has only one notation. Escapes could raise an error.
CASE WHEN CASE WHEN %(edits)s -> 'set' <> jsonb_build_object()
                    AND octet_length(j.args::text) <= 2000 AND strpos(j.args::text, chr(92)) = 0
               THEN nullif(coalesce((j.args #> (SELECT string_to_array(min(k), '.')
                                                  FROM jsonb_object_keys(%(edits)s -> 'set') k)
                                    )::text, '"'),
                           (SELECT v.value::text FROM jsonb_each(%(edits)s -> 'set') v
                             ORDER BY v.key LIMIT 1)) ~ '^(["tfn]|[0-9]+$)' END THEN false
     ELSE ({new_args})::text = j.args::text END


-- name: edit_findings
-- Counts the matching jobs, and those whose keys can't be computed for their new arguments. Also
-- returns a random sample with its old and new arguments, and the parameters of its tasks.
-- index: the indexes of {jobs} and awa.keys_of_job
-- bound: the matching jobs; returns sample_jobs of them, and twice sample_bytes of arguments
-- params: sample_jobs, sample_bytes, and the parameters of the filter and of {new_args}
WITH matching AS MATERIALIZED (
    SELECT j.id, j.kind, j.args, j.metadata, j.lane_id, j.lane_seq, j.slot FROM {jobs} j
     WHERE {filter}
), sample AS MATERIALIZED (
    SELECT s.kind, s.args, s.metadata -> 'celery' -> '_call' AS form,
           s.metadata -> '_awa_call' AS shape,
           sum(octet_length(concat(s.args, s.metadata -> '_awa_call',
                                   s.metadata -> 'celery' -> '_call' -> 'types')))
               OVER (ORDER BY hashint8(s.id)) AS bytes
      FROM (SELECT * FROM matching ORDER BY hashint8(id) LIMIT %(sample_jobs)s) s
)
SELECT count(*) FILTER (WHERE k.unique_key IS NOT NULL AND awa.changed_recipe(
           k.unique_key, k.kind, k.kind, k.args, k.new_args) IS NULL) AS unique,
       count(*) FILTER (WHERE k.concurrency_key IS NOT NULL AND awa.edited_key(
           k.concurrency_key, k.kind, k.args, k.new_args) IS NULL) AS concurrency,
       (SELECT count(*) FROM matching) AS jobs,
       (SELECT json_agg(json_build_array(j.kind, j.args::text, ({new_args})::text,
                                         j.form -> 'positional', j.form -> 'rest',
                                         j.form ? 'content', j.form -> 'types', j.shape))
          FROM sample j WHERE j.bytes <= %(sample_bytes)s) AS calls,
       (SELECT json_object_agg(t.kind, t.parameters) FROM awa.task_keys t
         WHERE t.parameters IS NOT NULL AND t.kind IN (SELECT kind FROM sample)) AS parameters
  FROM (SELECT j.kind, j.args, x.unique_key, x.concurrency_key, {new_args} AS new_args
          FROM matching j
         CROSS JOIN LATERAL awa.keys_of_job(j.id, j.lane_id, j.lane_seq, j.slot) x
         WHERE x.unique_key IS NOT NULL OR x.concurrency_key IS NOT NULL
        OFFSET 0) k
 WHERE k.new_args::text <> k.args::text
