-- name: publish_alone
-- Adds the jobs of tasks in a transaction of its own.
-- params: as awa.celery_publish_and_wake
CALL awa.celery_publish_and_wake(%(args)b::json[], %(options)s::jsonb, %(queue)s::text)


-- name: publish
-- Adds the jobs of tasks in the caller's transaction.
-- params: as awa.celery_publish
SELECT awa.celery_publish(%(args)b::json[], %(options)s::jsonb)::text


-- name: identity
-- Returns what identifies a database, under whichever address it is reached.
SELECT pg_catalog.current_database()::text,
       extract(epoch FROM pg_catalog.pg_postmaster_start_time())::text


-- name: revoked
-- Returns those of the task ids and stamps that are revoked.
-- index: celery_revoked primary key
-- params: keys
SELECT key FROM awa.celery_revoked WHERE key = ANY (%(keys)b::text[])


-- name: last_start
-- Returns the runtime and the attempt that have last started the task of a job.
-- index: celery_jobs primary key
-- params: job_id
SELECT started_by::text, started_attempt FROM awa.celery_jobs WHERE job_id = %(job_id)s


-- name: parts
-- Returns the parts of a chord in the order of its header.
-- index: celery_parts primary key
-- params: group_id
SELECT task_id, state, value FROM awa.celery_parts WHERE group_id = %(group_id)s
 ORDER BY place, job_id


-- name: end_joins
-- Deletes the parts of chords whose body has been published.
-- index: celery_parts primary key
-- params: group_ids
DELETE FROM awa.celery_parts WHERE group_id = ANY (%(group_ids)b::text[])


-- name: note_error_jobs
-- Records the jobs that report the failures of chords.
-- index: celery_chords primary key
-- params: group_ids, job_ids
UPDATE awa.celery_chords c SET error_job_id = u.job_id
  FROM unnest(%(group_ids)b::text[], %(job_ids)b::bigint[]) u(group_id, job_id)
 WHERE c.group_id = u.group_id


-- name: drop_failures
-- Deletes the failures that earlier attempts of these jobs have stored for their chains.
-- index: celery_results (job_id)
-- params: job_ids
DELETE FROM awa.celery_results
 WHERE job_id = ANY (%(job_ids)b::bigint[]) AND is_final AND state IN ('FAILURE', 'REVOKED')


-- name: change_retries
-- Gives jobs that this transaction has deferred the arguments and route of their retry.
-- index: deferred_jobs primary key
-- params: job_ids, args, queues, priorities; null means unchanged
UPDATE awa.deferred_jobs d
   SET args = coalesce(u.args::json, d.args), queue = coalesce(u.queue, d.queue),
       priority = coalesce(u.priority, d.priority)
  FROM unnest(%(job_ids)s::bigint[], %(args)s::text[], %(queues)s::text[], %(priorities)s::int[])
       u(job_id, args, queue, priority)
 WHERE d.job_id = u.job_id


-- name: save_notes
-- Stores the settings of an application that have no effect.
-- params: app, notes
INSERT INTO awa.celery_notes VALUES (%(app)s, %(notes)s::text[])
ON CONFLICT (app) DO UPDATE SET notes = excluded.notes


-- name: notes
-- Returns the settings without effect of the applications that have a worker.
SELECT n.app, n.notes FROM awa.celery_notes n
 WHERE EXISTS (SELECT FROM awa.runtimes r WHERE r.app = n.app AND r.state = 'alive')
 ORDER BY n.app LIMIT 20


-- name: blocked_chords
-- Returns cancelled jobs that an incomplete chord waits for.
-- index: finished_jobs, celery_chords and celery_parts primary keys
-- bound: the newest 10,000 rows of finished_jobs, and none unless a chord is incomplete
SELECT f.job_id
  FROM (SELECT x.job_id, x.state, x.metadata FROM awa.finished_jobs x
         WHERE EXISTS (SELECT FROM awa.celery_chords k WHERE k.ended < k.size + k.added)
         ORDER BY x.job_id DESC LIMIT 10000) f
  JOIN awa.celery_chords c ON c.group_id = f.metadata #>> '{celery,group}'
 WHERE f.state = 'cancelled' AND c.ended < c.size + c.added
   AND NOT EXISTS (SELECT FROM awa.celery_parts p
                    WHERE p.group_id = c.group_id AND p.task_id = f.metadata #>> '{celery,id}')
 ORDER BY f.job_id LIMIT 100


-- name: workers
-- Returns Celery's names for the hosts whose workers respond.
-- params: stale_s
SELECT DISTINCT 'celery@' || r.host FROM awa.runtimes r JOIN awa.celery_notes n ON n.app = r.app
 WHERE r.state = 'alive' AND r.heartbeat_at > now() - make_interval(secs => %(stale_s)s)


-- name: expire
-- Deletes expired results, chords and revocations. Returns a row for each.
-- params: limit, now
SELECT FROM generate_series(1, awa.celery_expire(%(limit)s, %(now)s::timestamptz))
