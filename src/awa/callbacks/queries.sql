-- name: time_outs_due
-- Returns whether a callback has expired. Checked first, because writing costs a transaction id.
-- index: callbacks (expires_at)
-- params: now (null: the clock)
SELECT EXISTS (SELECT FROM awa.callbacks c
                WHERE c.resolved_at IS NULL AND c.expires_at <= coalesce(%(now)s::timestamptz,
                    now())) AS due


-- name: callback_response
-- Returns the response to a callback, for the handler that waits for it.
-- params: callback_id
SELECT c.lane_seq, c.claim_no, c.resolution, c.payload, c.error,
       extract(epoch FROM c.expires_at - clock_timestamp())::float8 AS left_s
  FROM awa.callbacks c WHERE c.callback_id = %(callback_id)s


-- name: callbacks_of_job
-- Returns the callbacks of a job, newest first.
-- index: callbacks (job_id)
-- bound: max_rows
-- params: job_id, max_rows
SELECT c.callback_id, c.job_id, c.attempt, c.queue, c.kind, c.registered_at, c.timeout_s,
       c.expires_at, c.waiting_since, c.resolution,
       c.payload, c.error, c.resolved_at, c.resolved_by, c.applied_at, c.led_to,
       coalesce(jsonb_array_length(c.if_completed), 0) AS follows_completion,
       coalesce(jsonb_array_length(c.if_failed), 0) AS follows_failure,
       EXISTS (SELECT FROM awa.deferred_jobs d WHERE d.job_id = c.job_id
                  AND d.callback_id = c.callback_id) AS waits
  FROM awa.callbacks c WHERE c.job_id = %(job_id)s ORDER BY c.registered_at DESC, c.callback_id
 LIMIT %(max_rows)s


-- name: get_callback
-- Returns a callback with the current state of its job.
-- index: callbacks primary key; the indexes of awa.find_job
-- params: callback_id
SELECT c.callback_id, c.job_id, c.attempt, c.queue, c.kind, c.registered_at, c.timeout_s,
       c.expires_at, c.waiting_since, c.resolution,
       c.payload, c.error, c.resolved_at, c.resolved_by, c.applied_at, c.led_to,
       coalesce(jsonb_array_length(c.if_completed), 0) AS follows_completion,
       coalesce(jsonb_array_length(c.if_failed), 0) AS follows_failure,
       (SELECT j.state FROM awa.find_job(c.job_id) j) AS job_state,
       EXISTS (SELECT FROM awa.deferred_jobs d WHERE d.job_id = c.job_id
                  AND d.callback_id = c.callback_id) AS waits
  FROM awa.callbacks c WHERE c.callback_id = %(callback_id)s


-- name: keep_follow_ups
-- Stores the follow-ups of jobs that wait for callbacks, for both possible results.
-- params: callback_ids, then arrays of documents: if_completed, if_failed (null: nothing)
-- Runs in the transaction in which the jobs began to wait. It has locked the callbacks, so no
-- response can come first.
UPDATE awa.callbacks c SET if_completed = u.if_completed, if_failed = u.if_failed
  FROM unnest(%(callback_ids)s::uuid[], %(if_completed)s::jsonb[],
              %(if_failed)s::jsonb[]) u(callback_id, if_completed, if_failed)
 WHERE c.callback_id = u.callback_id


-- name: retain_callbacks
-- Deletes old callbacks that had a response or expired.
-- index: callbacks (resolved_at)
-- bound: max_rows, the oldest first
-- params: keep_s, max_rows, now (null: the database's clock)
DELETE FROM awa.callbacks c
 WHERE c.callback_id = ANY (ARRAY(
       SELECT k.callback_id FROM awa.callbacks k
        WHERE k.resolved_at < coalesce(%(now)s::timestamptz, now())
                              - make_interval(secs => %(keep_s)s::float8)
        ORDER BY k.resolved_at LIMIT %(max_rows)s FOR UPDATE SKIP LOCKED))


-- name: use_callback
-- Records that a handler has received the response, so that no attempt can wait for it again.
-- params: callback_id
UPDATE awa.callbacks c SET applied_at = clock_timestamp()
 WHERE c.callback_id = %(callback_id)s AND c.resolution IS NOT NULL AND c.applied_at IS NULL


-- name: register
-- Registers a callback under a chosen ID, which makes the call safe to repeat.
-- params: id (null: a random ID), and the parameters of awa.register_callback
-- The condition makes the call depend on the setting, which is therefore changed first.
SELECT c.* FROM set_config('awa.callback_id', coalesce(%(id)s::uuid::text, ''), true) s(id),
       awa.register_callback(CASE WHEN s.id IS NOT NULL THEN %(runtime)s::uuid END, %(lane)s::int,
                             %(claim_no)s::bigint, %(seq)s::bigint, %(timeout_s)s::float8) c


-- name: resolve
-- Records the response to a callback.
-- params: those of awa.resolve_callback; forwards (see awa.notify_or_forward)
-- The call refers to the subquery, so the setting is made first.
SELECT resolved.*
  FROM (SELECT %(id)s::uuid AS id, set_config('awa.forwards', %(forwards)s::text, true)
        OFFSET 0) request,
       awa.resolve_callback(request.id, %(resolution)s::text, %(payload)s::jsonb, %(error)s::jsonb,
                            %(by)s::text, %(timeout_s)s::float8) resolved
