-- name: dedupe
-- Cancels the selected jobs that are still duplicates.
-- moves: available | scheduled | retryable -> cancelled
-- params: id (operation), per
SELECT r.*
  FROM jobs_to_change s
 CROSS JOIN LATERAL awa.cancel_duplicates(%(id)s, %(per)s::text, s.ids, s.lanes, s.seqs, s.slots) r


-- name: duplicates
-- Returns the matching jobs of which another one is kept. The `note` of each names that job.
-- index: the indexes of {jobs}
-- bound: the backlog; sorts the matching jobs
-- params: per, keeps_newest, merges_labels, and the parameters of the filter
-- A job is a duplicate of its twin: the first job with its value and its labels. A job that has no
-- twin, and isn't the first with its value, `has_other_labels`. It is returned to count as skipped.
SELECT k.*, jsonb_build_object('duplicate_of', k.kept_id) AS note
  FROM (SELECT c.*,
               CASE WHEN c.has_twin THEN c.twin_id ELSE first_value(c.id) OVER kept END AS kept_id,
               CASE WHEN c.has_twin THEN c.twin_created_at
                    ELSE first_value(c.created_at) OVER kept END AS kept_created_at,
               CASE WHEN c.has_twin THEN c.twin_run_at
                    ELSE first_value(c.run_at) OVER kept END AS kept_run_at,
               CASE WHEN c.has_twin THEN c.twin_metadata
                    ELSE first_value(c.metadata) OVER kept END AS kept_metadata,
               NOT c.has_twin AND c.labels <> first_value(c.labels) OVER kept AS has_other_labels
          FROM (SELECT v.*,
                       NOT %(merges_labels)s AND v.id <> first_value(v.id) OVER twins AS has_twin,
                       first_value(v.id) OVER twins AS twin_id,
                       first_value(v.created_at) OVER twins AS twin_created_at,
                       first_value(v.run_at) OVER twins AS twin_run_at,
                       first_value(v.metadata) OVER twins AS twin_metadata
                  FROM (SELECT j.*, awa.compared_labels(j.tags, j.metadata) AS labels,
                               awa.compared_value(%(per)s::text, j.tags, j.args, j.metadata)
                                   AS value
                          FROM {jobs} j WHERE {filter} OFFSET 0) v
                 WHERE v.value IS NOT NULL
                WINDOW twins AS (PARTITION BY v.value COLLATE "C", v.kind COLLATE "C",
                                              v.labels COLLATE "C"
                                 ORDER BY CASE WHEN %(keeps_newest)s THEN -v.id ELSE v.id END
                                 ROWS UNBOUNDED PRECEDING)) c
        WINDOW kept AS (PARTITION BY c.value COLLATE "C", c.kind COLLATE "C"
                        ORDER BY CASE WHEN %(keeps_newest)s THEN -c.id ELSE c.id END
                        ROWS UNBOUNDED PRECEDING)) k
 WHERE k.id <> k.kept_id


-- name: dedupe_findings
-- Counts the matching jobs without a value, and the duplicates that differ from their kept
-- job in their arguments or their due time.
-- index: the indexes of {jobs}
-- bound: the backlog; sorts the matching jobs
-- params: per, keeps_newest, merges_labels, compares_args, and the parameters of the filter
SELECT count(*) FILTER (WHERE NOT k.is_compared) AS lacking,
       count(*) FILTER (WHERE k.is_compared AND k.has_other_args) AS differing,
       count(*) FILTER (WHERE k.is_compared AND k.is_earlier) AS earlier
  FROM (SELECT c.value IS NOT NULL AS is_compared,
               c.digest <> first_value(c.digest) OVER kept AS has_other_args,
               greatest(c.run_at, now()) < first_value(c.run_at) OVER kept AS is_earlier
          FROM (SELECT j.id, j.kind, j.run_at,
                       awa.compared_value(%(per)s::text, j.tags, j.args, j.metadata) AS value,
                       CASE WHEN NOT %(merges_labels)s
                            THEN awa.compared_labels(j.tags, j.metadata) END AS labels,
                       CASE WHEN %(compares_args)s AND awa.args_are_small(j.args)
                            THEN jsonb_hash_extended(awa.compared_args(awa.readable_args(j.args)),
                                                     0) END AS digest
                  FROM {jobs} j WHERE {filter} OFFSET 0) c
        WINDOW kept AS (PARTITION BY c.value COLLATE "C", c.kind COLLATE "C", c.labels COLLATE "C"
                        ORDER BY CASE WHEN %(keeps_newest)s THEN -c.id ELSE c.id END
                        ROWS UNBOUNDED PRECEDING)) k


-- name: django_job_with_value
-- Returns one of the matching jobs that is a Django task, and has a value for `other_per`.
-- index: the indexes of {jobs}
-- bound: the matching jobs
-- params: other_per, and the parameters of the filter
SELECT j.id FROM {jobs} j
 WHERE {filter}
   AND CASE WHEN awa.compared_value(%(other_per)s::text, j.tags, j.args) IS NOT NULL
            THEN awa.is_django_call(awa.readable_args(j.args)) END
 LIMIT 1


-- name: keys_instead_of_per
-- Returns the keys of some matching jobs that resemble `per`, if no matching job has a value for it.
-- index: the indexes of {jobs} and of awa.keys_of_jobs
-- bound: up to the first job with a value; the keys of `examples` jobs
-- params: per, path (`per` without a mark), examples, and the parameters of the filter
SELECT k.name
  FROM awa.keys_of_jobs(ARRAY(SELECT j.id FROM {jobs} j WHERE {filter} LIMIT %(examples)s)) k
 WHERE awa.is_similar_key(%(path)s, k.name) AND NOT awa.is_internal_path(k.name)
   AND NOT EXISTS (
       SELECT FROM (SELECT j.tags, j.args, j.metadata FROM {jobs} j WHERE {filter} OFFSET 0) m
        WHERE awa.compared_value(%(per)s::text, m.tags, m.args, m.metadata) IS NOT NULL)
 ORDER BY k.jobs DESC, k.name


-- name: sample_duplicates
-- As request/sample, with the id of the job that is kept in the place of each.
SELECT k.id, k.kind, k.queue, k.state, k.priority, unless_large(k.args, 64) AS args, k.tags,
       k.run_at, k.kept_id
  FROM (SELECT j.id, j.kind, j.queue, j.state, j.priority, j.args, j.tags, j.run_at, j.kept_id
          FROM {jobs} j WHERE {filter} ORDER BY j.id LIMIT %(limit)s) k
 ORDER BY k.id


-- name: kept_jobs
-- Returns the jobs that are kept in the place of a sample's duplicates.
-- index: the indexes of awa.job_places
-- params: ids
SELECT k.id, k.kind, k.queue, k.state, k.priority, unless_large(k.args, 64) AS args, k.tags,
       k.run_at
  FROM unnest(%(ids)s::bigint[]) u(id)
 CROSS JOIN LATERAL (SELECT x.* FROM awa.job_places x WHERE x.id = u.id OFFSET 0) k
