-- name: list_eligible
-- Returns the keys of the eligible jobs, each with up to `ids_max` of their ids.
-- index: the indexes of {jobs}
-- bound: the backlog; returns at most the length of the list
-- params: ids_max, and the parameters of the filter. {key} is the text that the list is compared
--         with.
SELECT {key} AS value, (array_agg(j.id))[:%(ids_max)s] AS ids
  FROM {jobs} j WHERE {filter} GROUP BY 1


-- name: unmatched
-- Returns the list of an operation, whether its scan has ended, and the values without an item.
-- `lists` has the lists of a filter that has two.
-- index: primary keys
-- bound: the length of the list
-- params: id
SELECT o.filter -> 'args_in' ->> 'path' AS path, o.filter ?| '{args_in,ids_in,ids}' AS has_list,
       CASE WHEN o.filter ? 'args_in' AND o.filter ?| '{ids_in,ids}' AND o.purge_began_at IS NULL
            THEN awa.only_keys(o.filter, '{args_in,ids_in,ids}') ELSE '{}' END AS lists,
       o.filter #> '{args_in,values}' = '["(erased)"]' AS is_erased,
       o.started_at IS NOT NULL AND NOT coalesce(o.cursor ? 'phase', false) AS is_scanned,
       ARRAY(SELECT u.value FROM awa.unmatched_values u
              WHERE u.operation_id = o.id AND NOT u.has_job
              ORDER BY length(u.value), u.value) AS no_job,
       ARRAY(SELECT u.value FROM awa.unmatched_values u WHERE u.operation_id = o.id AND u.has_job
              ORDER BY length(u.value), u.value) AS not_eligible
  FROM awa.batch_operations o
 WHERE o.id = %(id)s
