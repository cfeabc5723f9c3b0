-- name: listed_values
-- Returns the values of a stored list, with numbers in their order.
-- index: list_values primary key
-- params: name
SELECT ARRAY(SELECT v.value FROM awa.list_values v WHERE v.list = %(name)s
              ORDER BY length(v.value), v.value)


-- name: listed_in_range
-- Returns the keys of the matching jobs in a range of ids.
-- index: that of awa.job_places
-- bound: the range
-- params: from_id, below_id, and those of the filter. {key} is the text that the list is compared
--         with.
SELECT DISTINCT {key} AS value FROM awa.job_places j
 WHERE j.id >= %(from_id)s AND j.id < %(below_id)s AND {filter}


-- name: similar_in_range
-- Returns the keys of the matching jobs in a range of ids whose letters and digits are wanted.
-- index: that of awa.job_places
-- bound: the range
-- params: from_id, below_id, wanted (the keys of a JSON object), max_chars, and those of the
--         filter. {key} is the text that the list is compared with.
-- Keys that aren't ASCII are left to the caller, because their letters depend on the locale.
SELECT DISTINCT k.value
  FROM (SELECT {key} COLLATE "C" AS value FROM awa.job_places j
         WHERE j.id >= %(from_id)s AND j.id < %(below_id)s AND {filter} OFFSET 0) k
 WHERE CASE WHEN length(k.value) > %(max_chars)s THEN false
            WHEN octet_length(k.value) > length(k.value) THEN true
            ELSE %(wanted)s::jsonb ? lower(regexp_replace(k.value, '[^0-9A-Za-z]+', '', 'g')) END
