-- name: active_operations
-- Returns the operations that can still change jobs, the oldest first.
-- index: batch_operations_order
-- params: limit
SELECT o.*, (o.not_before > clock_timestamp()) IS TRUE AS is_scheduled,
       o.previewed_at IS NOT NULL AS is_previewed
  FROM awa.batch_operations o
 WHERE o.state IN ('pending', 'scanning', 'running', 'paused')
 ORDER BY greatest(o.submitted_at, o.not_before), o.id
 LIMIT %(limit)s


-- name: unsuccessful_jobs
-- The failed and cancelled jobs, including dead letters.
(SELECT * FROM awa.finished_places f WHERE f.state IN ('failed', 'cancelled'))


-- name: job_ids
-- Returns the ids of the matching jobs as a multirange.
-- index: the indexes of {jobs}
-- bound: a search with the filter, and the caller's time limit
-- params: the parameters of the filter
SELECT coalesce(range_agg(int8range(j.id, j.id + 1)), int8multirange())::text AS ids
  FROM {jobs} j WHERE {filter}


-- name: changes_any
-- Returns whether an operation would change one of the {shared} jobs, instead of skipping all.
-- index: the indexes of {shared} and awa.overruled_jobs
-- bound: `limit` jobs, and the caller's time limit
-- params: id (operation), limit, with_skipped (whether skipped jobs count too), and the
--         parameters of {shared}
WITH shared AS MATERIALIZED (SELECT ARRAY({shared} LIMIT %(limit)s) AS ids)
SELECT cardinality(s.ids) = %(limit)s
       OR (%(with_skipped)s AND cardinality(s.ids) > 0)
       OR cardinality(s.ids) > (SELECT count(*) FROM awa.overruled_jobs(%(id)s, s.ids))
           AS has_any
  FROM shared s


-- name: takes_any
-- Returns whether one of the {shared} jobs would no longer match a filter after a change.
-- index: the indexes of {shared} and awa.job_places
-- bound: `limit` jobs, and the caller's time limit
-- params: limit, and the parameters of {shared}, of the filter and of the other operation's kind
WITH shared AS MATERIALIZED (SELECT ARRAY({shared} LIMIT %(limit)s) AS ids)
SELECT cardinality(s.ids) = %(limit)s
       OR EXISTS (SELECT FROM (SELECT {after}
                                 FROM (SELECT * FROM awa.job_places k WHERE k.id = ANY (s.ids)
                                       OFFSET 0) j
                               OFFSET 0) j
                   WHERE ({filter}) IS NOT TRUE) AS has_any
  FROM shared s


-- name: overtaken
-- Returns the operations that an operation has gone ahead of.
-- index: overtaken_operations primary key
-- bound: the operations that were active beside it
-- params: id
SELECT ARRAY(SELECT overtaken_id FROM awa.overtaken_operations WHERE operation_id = %(id)s)


-- name: shared_pending_items
-- Returns the given jobs that an operation has listed, and not yet reached.
-- index: batch_operation_blocks primary key
-- params: id (operation), ids (a multirange)
SELECT job_id FROM awa.items_within(%(id)s, %(ids)s::int8multirange) WHERE state = 'pending'


-- name: shared_confirmed_jobs
-- Returns the given jobs that were confirmed for an operation whose scan hasn't ended.
-- index: confirmed_jobs primary key
-- params: id (operation), ids (a multirange)
-- The scan may end at this moment, and replace the confirmed jobs with items.
SELECT generate_series(lower(span), upper(span) - 1)
  FROM unnest(%(ids)s::int8multirange * coalesce(
       (SELECT range_agg(c.ids) FROM awa.confirmed_jobs c WHERE c.operation_id = %(id)s),
       (SELECT range_agg(int8range(i.job_id, i.job_id + 1)) FROM awa.batch_operation_items i
         WHERE i.operation_id = %(id)s AND i.state = 'pending'))) span


-- name: shared_undone_items
-- Returns the given jobs that an undo will list.
-- index: batch_operation_blocks primary key
-- params: undo_of (the undone operation), ids (a multirange)
SELECT i.changed_id
  FROM awa.batch_operation_items i
 WHERE i.operation_id = %(undo_of)s AND i.state = 'processed'
   AND i.changed_id <@ (SELECT %(ids)s::int8multirange)


-- name: shared_matches
-- Returns the given jobs, which all match an operation's search.
-- params: ids (a multirange)
SELECT generate_series(lower(span), upper(span) - 1) FROM unnest(%(ids)s::int8multirange) span
