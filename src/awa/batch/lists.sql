-- name: list_eligible
-- Returns the keys of the eligible jobs, each with up to `ids_max` of their ids.
-- index: that of {jobs}
-- bound: the backlog; returns at most the length of the list
-- params: ids_max, and those of the filter. {key} is the text that the list is compared with.
SELECT {key} AS value, (array_agg(j.id))[:%(ids_max)s] AS ids
  FROM {jobs} j WHERE {filter} GROUP BY 1


-- name: list_present
-- Returns the keys of the matching jobs in any state.
-- index: that of {jobs}
-- bound: all jobs stored; the caller sets a statement timeout
-- params: those of the filter
SELECT DISTINCT {key} AS value FROM {jobs} j WHERE {filter}


-- name: list_values
-- Returns the values of a stored list, with numbers in their order.
-- index: list_values primary key
-- params: name
SELECT ARRAY(SELECT v.value FROM awa.list_values v WHERE v.list = %(name)s
              ORDER BY length(v.value), v.value)


-- name: unmatched
-- Returns the list of an operation, whether its scan has ended, and the values without an item.
-- index: primary keys
-- bound: the length of the list
-- params: id
SELECT o.filter -> 'args_in' ->> 'path' AS path, o.filter ?| '{args_in,ids_in,ids}' AS has_list,
       o.filter #> '{args_in,values}' = '["(erased)"]' AS is_erased,
       o.started_at IS NOT NULL AND NOT coalesce(o.cursor ? 'phase', false) AS is_scanned,
       ARRAY(SELECT u.value FROM awa.unmatched_values u
              WHERE u.operation_id = o.id AND NOT u.has_job
              ORDER BY length(u.value), u.value) AS no_job,
       ARRAY(SELECT u.value FROM awa.unmatched_values u WHERE u.operation_id = o.id AND u.has_job
              ORDER BY length(u.value), u.value) AS not_eligible
  FROM awa.batch_operations o
 WHERE o.id = %(id)s
