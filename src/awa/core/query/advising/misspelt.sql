-- name: unseen_exclusions
-- Returns some kinds and queues that a filter excludes, and that this database has never seen.
-- bound: the whole store for each of them; the caller sets a time limit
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
