-- name: unmatched_begin
-- Notes every value of an operation's list as unmatched.
-- bound: the length of the list
-- params: id, values
INSERT INTO awa.unmatched_values (operation_id, value)
SELECT %(id)s, unnest(%(values)b::text[])


-- name: ids_without_item
-- Returns the given ids that aren't items of an operation, in order, and whether their jobs exist.
-- index: batch_operation_blocks primary key, the indexes of awa.job_places
-- bound: the ids given
-- params: id, ids
WITH others AS MATERIALIZED (
    SELECT ARRAY(SELECT unnest(%(ids)s::bigint[])
                 EXCEPT SELECT job_id FROM awa.items_of(%(id)s, %(ids)s::bigint[])) AS ids
)
SELECT u.id::text AS value,
       u.id IN (SELECT j.id FROM awa.job_places j
                 WHERE j.id = ANY ((SELECT ids FROM others)::bigint[])) AS has_job
  FROM others o, unnest(o.ids) u(id) ORDER BY u.id

-- name: unmatched_ids
-- Records the {ids} of run/ids_without_item.
INSERT INTO awa.unmatched_values (operation_id, value, has_job) SELECT %(id)s, * FROM ({ids}) ids

-- name: unmatched_page
-- Removes the values of the items in a range of job ids, and marks the values of other matching
-- jobs. Returns whether any value was left before that.
-- index: the indexes of awa.job_places; primary keys
-- bound: the items and the suspects of the range
-- params: id, from_id, below_id, suspects (ids), and the parameters of the filter
-- An item counts even if its job has stopped matching the rest of the filter since.
WITH job_values AS MATERIALIZED (
    SELECT {key} AS value, bool_or(j.is_item) AS has_item
      FROM (SELECT k.*, (SELECT true FROM awa.item_of(%(id)s, k.id)) IS TRUE AS is_item
              FROM awa.job_places k
             WHERE k.id = ANY (ARRAY(
                   SELECT unnest(%(suspects)b::bigint[])
                   UNION
                   SELECT job_id
                     FROM awa.items_between(%(id)s, %(from_id)s, %(below_id)s::bigint - 1)))) j
     WHERE j.is_item OR {filter}
     GROUP BY 1
), matched AS (
    DELETE FROM awa.unmatched_values u
     WHERE u.operation_id = %(id)s
       AND u.value = ANY (ARRAY(SELECT f.value FROM job_values f WHERE f.has_item))
), marked AS (
    UPDATE awa.unmatched_values u SET has_job = true
     WHERE u.operation_id = %(id)s AND NOT u.has_job
       AND u.value = ANY (ARRAY(SELECT f.value FROM job_values f WHERE NOT f.has_item))
)
SELECT EXISTS (SELECT FROM awa.unmatched_values u WHERE u.operation_id = %(id)s) AS are_left


-- name: last_of_items
-- Returns the last job id among the next items of an operation, or null at the end.
-- index: batch_operation_blocks primary key
-- params: id, after (job id), rows
SELECT max(job_id) FROM awa.items_after(%(id)s, %(after)s, %(rows)s)
