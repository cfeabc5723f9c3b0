-- name: job_with_texts
-- Returns one job like engine/get_job, with JSON and UUIDs as text, which no library decodes.
-- params: id
SELECT id, kind, queue, state, priority, attempt, max_attempts,
       (unless_large(args, 256))::text AS args, tags,
       (unless_large(metadata, 256))::text AS metadata, errors::text AS errors,
       run_at, created_at, ready_at, attempted_at, finalized_at, deadline_at,
       runtime_id::text AS runtime_id, enqueue_shard, progress::text AS progress
  FROM awa.find_job(%(id)s)


-- name: swap_reason
-- Sets the reason for the changes of this transaction, and returns the previous reason.
-- params: reason
SELECT previous.reason, awa.set_reason(%(reason)s) AS new_reason
  FROM (SELECT pg_catalog.current_setting('awa.reason', true) AS reason OFFSET 0) previous


-- name: quoted_role
-- Returns the name of the current role as an SQL literal.
SELECT pg_catalog.quote_literal(current_user)
