-- name: remaining
-- Counts by state the matching jobs that an operation was meant to change and hasn't changed.
-- index: the indexes of {jobs}; batch_operation_blocks and announced_skips primary keys
-- bound: the backlog and the items; the caller sets a statement timeout
-- params: id (operation), bound (greatest job id), selected_at (later jobs weren't meant), ids_max,
--         whole (whether to return all ids), looked_up_max, operations (those whose changes
--         count), and the parameters of the filter and of the kind
WITH matched AS MATERIALIZED (
    SELECT j.id, j.state,
           (greatest(j.created_at, {since}) > %(selected_at)s) IS TRUE AS is_later
      FROM {jobs} j
     WHERE {filter} AND j.id <= %(bound)s AND ({unchanged}) IS NOT TRUE
), items AS NOT MATERIALIZED (  -- those of a few matching jobs, or else all
    SELECT i.job_id, i.state, i.reason
      FROM unnest(%(operations)s::uuid[]) part(id), matched f, awa.item_of(part.id, f.id) i
     WHERE (SELECT count(*) <= %(looked_up_max)s FROM matched)
    UNION ALL
    SELECT i.job_id, i.state, i.reason FROM awa.batch_operation_items i
     WHERE i.operation_id = ANY (%(operations)s::uuid[])
       AND (SELECT count(*) > %(looked_up_max)s FROM matched)
), settled AS NOT MATERIALIZED (  -- changed, or skipped on purpose
    SELECT i.job_id FROM items i
     WHERE i.state = 'processed' OR i.state = 'skipped' AND i.reason NOT IN (
               'claimed', 'finished', 'cancelled', 'waiting_external', 'filter_drift')
    UNION ALL
    SELECT s.job_id FROM awa.announced_skips s WHERE s.operation_id = %(id)s
), unchanged AS MATERIALIZED (
    SELECT f.* FROM matched f
     WHERE (f.id <@ (SELECT range_agg(int8range(s.job_id, s.job_id + 1)) FROM settled s))
           IS NOT TRUE
), unsettled AS MATERIALIZED (  -- without the jobs that a later decision has settled
    SELECT f.* FROM unchanged f
     WHERE (f.id <@ (SELECT range_agg(int8range(o.job_id, o.job_id + 1))
                       FROM awa.overruled_jobs(%(id)s, ARRAY(SELECT id FROM unchanged)) o))
           IS NOT TRUE
)
SELECT coalesce(jsonb_object_agg(k.state, k.jobs), jsonb_build_object()) AS by_state,
       ARRAY(SELECT id FROM unsettled WHERE NOT is_later ORDER BY id LIMIT %(ids_max)s) AS ids,
       (SELECT coalesce(range_agg(int8range(id, id + 1)), int8multirange())::text
          FROM unsettled WHERE NOT is_later AND %(whole)s) AS all_ids
  FROM (SELECT state, count(*) AS jobs FROM unsettled WHERE NOT is_later GROUP BY state) k


-- name: in_or_between_states
-- Selects the matching jobs `j` in the named states, those between two failures if retryable is
-- named, and those that the operation had listed before they started.
-- params: operations, named, and the parameters of the filter
{filter} AND (j.state = ANY (%(named)s::text[])
    OR 'retryable' = ANY (%(named)s::text[]) AND j.state IN ('available', 'running')
       AND j.errors <> '[]'
    OR j.state = 'running' AND EXISTS (SELECT FROM unnest(%(operations)s::uuid[]) part(id),
                                                   awa.item_of(part.id, j.id) OFFSET 0))


-- name: store_remaining
-- Stores the remaining jobs of an ending operation, which no longer needs its announced skips.
-- params: id, remaining and detail (null: not counted)
WITH deleted AS (
    DELETE FROM awa.announced_skips s WHERE s.operation_id = %(id)s
)
UPDATE awa.batch_operations o
   SET remaining = %(remaining)s,
       -- The detail of a stopped operation may already have the number of released jobs.
       remaining_detail = coalesce(o.remaining_detail || %(detail)s::jsonb, %(detail)s::jsonb,
                                   o.remaining_detail)
 WHERE o.id = %(id)s


-- name: repeats
-- Returns the continuations of an operation, and other later ones that make the same change, unless
-- they were undone.
-- bound: the operations
-- params: id
SELECT r.id, r.finalized_at
  FROM awa.batch_operations o
  JOIN awa.batch_operations r
    ON r.first_operation = o.id
       OR r.op_kind = o.op_kind AND r.spec::text = o.spec::text AND r.submitted_at > o.submitted_at
 WHERE o.id = %(id)s
   AND (r.processed <= (SELECT sum(u.processed) FROM awa.batch_operations u
                         WHERE u.undo_of = r.id)) IS NOT TRUE


-- name: has_confirmed
-- Returns whether the ids of an operation's confirmed jobs are still stored.
-- index: confirmed_jobs primary key
-- params: id
SELECT EXISTS (SELECT FROM awa.confirmed_jobs c WHERE c.operation_id = %(id)s)


-- name: count_left_out
-- Counts the matching jobs that weren't confirmed, and the jobs that the filter can't evaluate.
-- Also returns the ids of all matching jobs, unless there are more than ids_max.
-- index: the indexes of {jobs}; confirmed_jobs primary key
-- bound: the backlog; the caller sets a statement timeout
-- params: id (operation), bound (greatest job id), selected_states, ids_max, and the parameters of
--         the filter
-- {lanes} repeats a part of the filter, because a condition inside an OR can't skip other queues.
WITH found AS MATERIALIZED (
    SELECT j.id, j.state = ANY (%(selected_states)s::text[]) AS is_selected,
           ({filter}) IS TRUE AS matches
      FROM {jobs} j
     WHERE {lanes} AND j.id <= %(bound)s AND (({filter}) OR {unchecked})
)
SELECT count(*) FILTER (WHERE f.is_selected AND f.matches AND NOT f.id <@ (
           SELECT range_agg(c.ids) FROM awa.confirmed_jobs c
            WHERE c.operation_id = %(id)s)) AS later,
       count(*) FILTER (WHERE f.is_selected AND NOT f.matches) AS unchecked,
       CASE WHEN count(*) FILTER (WHERE f.matches) <= %(ids_max)s
            THEN ARRAY(SELECT id FROM found WHERE matches) END AS ids
  FROM found f


-- name: store_left_out
-- Stores the counts of records/count_left_out, and deletes the confirmed jobs.
-- params: id, later, unchecked (null: the filter evaluates every job)
-- The preview and the submission may have counted more jobs, which workers have run since.
WITH deleted AS (
    DELETE FROM awa.confirmed_jobs c WHERE c.operation_id = %(id)s
)
UPDATE awa.batch_operations o
   SET arrived_later = greatest(o.arrived_later, %(later)s),
       unchecked = greatest(o.unchecked, %(unchecked)s)
 WHERE o.id = %(id)s
