-- name: cases
-- Counts the jobs to which each of some cases applies, and returns a detail for each case. It
-- leaves out the jobs with a {skip_reason}. `selected` is only computed if a case reads it.
-- index: the indexes of {jobs}
-- bound: the matching jobs; the conditions are evaluated for one in `step` of those with the hint
-- params: step, and the parameters of the filter and of the kind
WITH selected AS MATERIALIZED (
    SELECT coalesce(range_agg(int8range(j.id, j.id + 1)), int8multirange()) AS ids
      FROM {jobs} j WHERE {filter}
)
SELECT ARRAY[{counts}] AS jobs, ARRAY[{examples}] AS details, count(*) AS jobs_read
  FROM (SELECT {details}
          FROM (SELECT * FROM {jobs} j
                 WHERE {filter} AND mod(hashint8(j.id), %(step)s::int) = 0 AND {hint} OFFSET 0) j
         CROSS JOIN LATERAL (SELECT {after}) n
         CROSS JOIN LATERAL (SELECT {kept}) k
         WHERE {skip_reason} IS NULL
        OFFSET 0) cases


-- name: not_skipped
-- Returns the ids of the matching jobs that have no {skip_reason} and none of some cases, as a
-- multirange.
-- index: the indexes of {jobs}
-- bound: the matching jobs
-- params: the parameters of the filter and of the kind
SELECT coalesce(range_agg(int8range(k.id, k.id + 1)), int8multirange())::text AS ids
  FROM (SELECT j.id, {is_skipped} AS is_skipped
          FROM (SELECT * FROM {jobs} j WHERE {filter} OFFSET 0) j
         CROSS JOIN LATERAL (SELECT {after}) n
         WHERE {skip_reason} IS NULL) k
 WHERE k.is_skipped IS NOT TRUE


-- name: hints
-- Counts the matching jobs by their hints, as counting/groups does.
-- index: the indexes of {jobs}
-- bound: the matching jobs
-- params: the parameters of the filter
SELECT {hints} AS hints, count(*) AS jobs
  FROM (SELECT * FROM {jobs} j WHERE {filter} OFFSET 0) j
 GROUP BY 1
