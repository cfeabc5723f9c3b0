-- name: listed_values
-- Returns the values of a stored list, with numbers in their order.
-- index: list_values primary key
-- params: name
SELECT ARRAY(SELECT v.value FROM awa.list_values v WHERE v.list = %(name)s
              ORDER BY length(v.value), v.value)


-- name: listed_keys
-- Returns the keys of the matching jobs, each with one of its jobs.
-- index: the indexes of awa.job_places
-- bound: the ids of the filter
-- params: the parameters of the filter. {key} is the text that the list is compared with.
SELECT {key} AS value, max(j.id) AS job_id FROM awa.job_places j WHERE {filter} GROUP BY 1


-- name: may_be_similar
-- The condition that the letters and digits of a stored job's {key} may be wanted.
-- params: large_args, patterns (for LIKE, with the characters of each wanted text in their order),
--         wanted (the keys of a JSON object), max_chars
-- Most jobs aren't parsed: their text has all letters and digits of the key, unless it has other
-- characters than ASCII, escapes for them, or an exponent. Keys that aren't ASCII are left to the
-- caller, because their letters depend on the locale.
CASE WHEN NOT (%(large_args)s OR awa.args_are_small(j.args)) THEN false
     WHEN lower(j.args::text COLLATE "C") LIKE ANY (%(patterns)s::text[])
          OR j.args::text COLLATE "C" ~ E'[^\\x01-\\x7f]|\\\\u|[0-9][eE][-+]?[0-9]+\\s*[],}}]'
     THEN (SELECT length(k.value) <= %(max_chars)s
                  AND (octet_length(k.value) > length(k.value)
                       OR %(wanted)s::jsonb
                          ? lower(regexp_replace(k.value, '[^0-9A-Za-z]+', '', 'g')))
             FROM (SELECT {key} COLLATE "C" AS value OFFSET 0) k)
     ELSE false END
