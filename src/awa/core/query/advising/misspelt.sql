-- name: unseen_exclusions
-- Returns some names and values that a filter excludes, and that may be misspelt.
-- bound: the whole store for each kind and queue; the caller sets a time limit
-- params: filter
SELECT noun, name FROM awa.unseen_exclusions(%(filter)s)


-- name: similar_names
-- Returns the kinds or queues that are similar to a name, and that a filter allows.
-- bound: the whole store; the caller sets a time limit
-- params: noun, name, filter
SELECT meant AS name
  FROM awa.similar_names(%(noun)s, %(name)s) meant,
       awa.allows_labels(%(filter)s, CASE %(noun)s::text WHEN 'kind' THEN meant END,
                         CASE %(noun)s::text WHEN 'queue' THEN meant END, NULL, NULL) is_allowed
 WHERE is_allowed


-- name: similar_values
-- Returns the values of selected jobs that are similar to the typed ones, each with such a job.
-- bound: the jobs that the filter reads; the caller sets a time limit
-- params: noun, typed, and the parameters of the filter
SELECT typed, name, job_id
  FROM awa.similar_values(%(noun)s, %(typed)s, (
           SELECT range_agg(int8range(j.id, j.id + 1)) FROM {jobs} j WHERE {filter}))
