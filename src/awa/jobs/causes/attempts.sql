-- The parts of causes/attempts, for the job j.

-- name: failure_columns
-- `failure` is the error of the first of the job's {failures}, or null. With the {order} DESC, it
-- is the last one.
j.id, j.kind, j.queue, j.tags, j.args, j.attempt, j.state::text AS state, j.errors, j.runtime_id,
j.metadata, NULL::timestamptz AS completed_at,
(j.errors -> (SELECT f.place FROM ({failures}) f ORDER BY f.place {order} LIMIT 1))
    - 'traceback' AS failure


-- name: failures_in_period
-- Returns the job's failed attempts in the period, except those that a breaker has spared.
-- params: since, until, not_failures (the kinds of errors that aren't failed attempts)
SELECT stored.error, stored.no::int - 1 AS place
  FROM jsonb_array_elements(j.errors) WITH ORDINALITY stored(error, no)
 WHERE (stored.error ->> 'at')::timestamptz
       <@ tstzrange(%(since)s::timestamptz, %(until)s::timestamptz)
   AND coalesce(stored.error ->> 'kind', '') <> ALL (%(not_failures)b::text[])
   AND stored.error -> 'counts' IS DISTINCT FROM 'false' AND NOT stored.error ? 'spared'


-- name: searched_failures
-- Returns the {failures} with which alone the job would match a {predicate}. That is slow, so of
-- the errors that the predicate can't tell apart, only the first in the {order} is checked.
-- params: searched (the names of the predicate's fields)
-- The id leads to records of the job's end, such as its dead letter, so only the last error has it.
SELECT alike.place
  FROM (SELECT (array_agg(f.place ORDER BY f.place {order}))[1] AS place, max(f.place) AS last_place
          FROM ({failures}) f
         GROUP BY f.error ->> 'kind',
               CASE WHEN 'release' = ANY (%(searched)b::text[]) THEN f.error ->> 'runtime_id' END,
               CASE WHEN 'error_contains' = ANY (%(searched)b::text[]) THEN f.error ->> 'error'
                    WHEN 'error_fingerprint' = ANY (%(searched)b::text[])
                    THEN translate(left(f.error ->> 'error', 300), '123456789', '000000000')
                    END COLLATE "C") alike
 WHERE (SELECT {predicate}
          FROM (SELECT CASE WHEN j.state = 'failed'
                             AND alike.last_place = jsonb_array_length(j.errors) - 1
                            THEN j.id END AS id,
                       'failed' AS state, j.attempt,
                       jsonb_build_array(j.errors -> alike.place) AS errors OFFSET 0) j)


-- name: has_errors
j.errors <> '[]'


-- name: success_columns
j.id, j.kind, j.queue, j.tags, j.args, j.attempt, j.state::text AS state, '[]'::jsonb AS errors,
j.runtime_id, j.metadata, j.finalized_at AS completed_at, NULL::jsonb AS failure
