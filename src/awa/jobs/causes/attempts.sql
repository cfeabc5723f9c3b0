-- The parts of causes/attempts, for the job j.

-- name: failure_columns
j.id, j.kind, j.queue, j.tags, j.args, j.attempt, ({failure} ->> 'at')::timestamptz AS at,
NULL::uuid AS runtime_id, {failure} -> 'runtime_id' AS named_runtime


-- name: has_failed
-- params: since, until, not_failures
j.errors <> '[]' AND coalesce({failure} ->> 'kind', '') <> ALL (%(not_failures)b::text[])
AND {failure} -> 'counts' IS DISTINCT FROM 'false'
AND ({failure} ->> 'at')::timestamptz <@ tstzrange(%(since)s::timestamptz, %(until)s::timestamptz)


-- name: failure
-- The last error of a job, or the one before it if the job was then cancelled. Errors of attempts
-- that a breaker has spared are left out.
-- params: not_failures (the kinds of errors that aren't failed attempts)
CASE WHEN j.errors @? '$[*].spared'
     THEN jsonb_path_query_array(j.errors, '$[*] ? (!exists(@.spared))') ELSE j.errors END
-> CASE WHEN j.errors -> -1 ->> 'kind' = ANY (%(not_failures)b::text[]) THEN -2 ELSE -1 END


-- name: success_columns
j.id, j.kind, j.queue, j.tags, j.args, j.attempt, j.finalized_at AS at, j.runtime_id,
NULL::jsonb AS named_runtime
