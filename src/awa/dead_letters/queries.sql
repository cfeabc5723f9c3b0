-- name: selected
-- The condition of a DeadLetterFilter, for the alias d.
-- params: queue, kind, fingerprint, reason, before (null: any)
-- A JobFilter would read each job and compute its fingerprint, instead of using these indexes.
       (%(queue)s::text IS NULL OR d.queue = %(queue)s)
   AND (%(kind)s::text IS NULL OR d.kind = %(kind)s)
   AND (%(fingerprint)s::text IS NULL OR d.fingerprint = %(fingerprint)s)
   AND (%(reason)s::text IS NULL OR d.reason = %(reason)s)
   AND (%(before)s::timestamptz IS NULL OR d.dlq_at < %(before)s)


-- name: count
-- Returns the number of {selected} dead letters.
-- index: dlq_entries whole, or by queue, or by fingerprint
-- bound: the dead letters
SELECT count(*) AS letters FROM awa.dlq_entries d WHERE {selected}


-- name: exists
-- Returns whether a job is a dead letter.
-- index: dlq_entries primary key
-- params: id
SELECT EXISTS (SELECT FROM awa.dlq_entries d WHERE d.job_id = %(id)s)


-- name: depth
-- Returns the number of dead letters by queue, and the time of the oldest.
-- index: dlq_entries (queue, dlq_at); queue_meta whole
-- bound: the dead letters
SELECT queue, coalesce(d.depth, 0) AS depth, d.oldest_at, d.newest_at,
       coalesce(m.dlq_enabled, false) AS enabled
  FROM (SELECT e.queue, count(*) AS depth, min(e.dlq_at) AS oldest_at, max(e.dlq_at) AS newest_at
          FROM awa.dlq_entries e GROUP BY e.queue) d
  FULL JOIN (SELECT queue, dlq_enabled FROM awa.queue_meta WHERE dlq_enabled) m USING (queue)
 ORDER BY queue


-- name: enable
-- Sets whether failed jobs of a queue become dead letters.
-- params: queue, enabled
INSERT INTO awa.queue_meta AS m (queue, dlq_enabled) VALUES (%(queue)s, %(enabled)s)
ON CONFLICT (queue) DO UPDATE SET dlq_enabled = excluded.dlq_enabled
RETURNING m.queue, m.dlq_enabled


-- name: groups
-- Returns dead letters grouped by kind and cause, the largest group first.
-- index: dlq_entries whole
-- bound: max_rows groups
-- params: max_rows, and the parameters of {selected}
SELECT g.kind, g.fingerprint, g.depth, g.oldest_at, g.newest_at, g.error, g.queues, g.reasons,
       g.messages,
       (SELECT f.errors -> -1 ->> 'kind' FROM awa.finished_jobs f WHERE f.job_id = g.job_id)
           AS error_kind
  FROM (SELECT d.kind, d.fingerprint, count(*) AS depth, min(d.dlq_at) AS oldest_at,
               max(d.dlq_at) AS newest_at, max(d.job_id) AS job_id,
               (array_agg(d.error ORDER BY d.dlq_at DESC))[1] AS error,
               (array_agg(left(d.error, 300) ORDER BY hashint8(d.job_id)))[:300] AS messages,
               array_agg(DISTINCT d.queue) AS queues, array_agg(DISTINCT d.reason) AS reasons
          FROM awa.dlq_entries d WHERE {selected}
         GROUP BY d.kind, d.fingerprint ORDER BY count(*) DESC, d.kind, d.fingerprint
         LIMIT %(max_rows)s) g
 ORDER BY g.depth DESC, g.kind, g.fingerprint


-- name: list
-- Returns a page of dead letters with their jobs, newest first.
-- index: dlq_entries (dlq_at); with a queue (queue, dlq_at); with a fingerprint (kind,
--         fingerprint)
-- bound: max_rows
-- params: after_at and after_id (the last row shown), max_rows, and the parameters of {selected}
SELECT d.job_id AS id, d.dlq_at, d.reason, d.fingerprint, d.error, f.kind, f.queue, f.state,
       f.priority, f.attempt, f.max_attempts, unless_large(f.args, per_row) AS args,
       coalesce(f.tags, '{{}}') AS tags,
       coalesce(unless_large(f.metadata, per_row), '{{}}') AS metadata,
       coalesce(f.errors, '[]') AS errors,
       coalesce(f.run_at, f.created_at) AS run_at, f.created_at, f.attempted_at, f.finalized_at
  FROM awa.dlq_entries d JOIN awa.finished_jobs f ON f.job_id = d.job_id
 WHERE {selected}
   AND (%(after_at)s::timestamptz IS NULL OR (d.dlq_at, d.job_id) < (%(after_at)s,
       %(after_id)s::bigint))
 ORDER BY d.dlq_at DESC, d.job_id DESC LIMIT %(max_rows)s


-- name: retain
-- Deletes dead letters after their retention.
-- moves: failed -> gone
-- index: dlq_entries (dlq_at)
-- bound: max_rows, the oldest first
-- params: keep_s, max_rows, now (null: the clock)
WITH old AS (
    SELECT d.job_id FROM awa.dlq_entries d JOIN awa.finished_jobs f USING (job_id)
     WHERE d.dlq_at < coalesce(%(now)s::timestamptz, now()) - make_interval(secs => %(keep_s)s)
       AND awa.halts_key(f.concurrency_key, f.state, f.metadata) IS NOT TRUE
     ORDER BY d.dlq_at LIMIT %(max_rows)s FOR UPDATE OF f SKIP LOCKED
)
SELECT count(*) FROM awa.delete_ended(ARRAY(SELECT job_id FROM old))


-- name: retry
-- Gives dead letters all their attempts again.
-- moves: failed -> available | scheduled
-- params: ids, queue, priority, run_at (null: unchanged, now)
SELECT job_id AS id, outcome, holder FROM awa.retry_dead_letters(%(ids)s::bigint[], %(queue)s,
    %(priority)s::int, %(run_at)s::timestamptz)


-- name: unchanged
-- Returns the jobs that an operation could not change.
-- bound: the items of the operation
-- params: id
SELECT job_id FROM awa.batch_operation_items WHERE operation_id = %(id)s AND state = 'errored'
 ORDER BY job_id
