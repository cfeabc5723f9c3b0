-- name: publish_alone
-- Adds the jobs of tasks in a transaction of its own.
-- params: as awa.celery_publish_and_wake
CALL awa.celery_publish_and_wake(%(args)b::json[], %(options)s::jsonb, %(queue)s::text)


-- name: publish
-- Adds the jobs of tasks in the caller's transaction.
-- params: as awa.celery_publish
SELECT awa.celery_publish(%(args)b::json[], %(options)s::jsonb)::text


-- name: may_join
-- Returns a row if the open transaction can add jobs.
SELECT 1 WHERE pg_catalog.current_setting('transaction_read_only') = 'off'
           AND pg_catalog.current_setting('transaction_isolation')
               IN ('read committed', 'read uncommitted')


-- name: identity
-- Returns what identifies a database, under whichever address it is reached.
SELECT pg_catalog.current_database()::text,
       extract(epoch FROM pg_catalog.pg_postmaster_start_time())::text


-- name: revoked
-- Returns the given task ids and stamps that are revoked, and null if any breaker has probes.
-- index: celery_revoked primary key
-- bound: the given keys, and the values that rules are in force for
-- params: keys
SELECT key FROM awa.celery_revoked WHERE key = ANY (%(keys)b::text[])
UNION ALL
(SELECT NULL FROM awa.rule_values WHERE state IN ('open', 'recovering') LIMIT 1)


-- name: probes
-- Returns the positions of the attempts whose failure a breaker would spare.
-- index: the indexes of awa.breakers_of, rule_values primary key
-- params: lanes, seqs
SELECT b.lane_seq FROM awa.breakers_of(%(lanes)b::int[], %(seqs)b::bigint[]) b
  JOIN awa.rules r ON r.id = b.rule_id
  JOIN awa.rule_values v ON v.rule_id = b.rule_id AND v.value_key = b.value_key
 WHERE v.state IN ('open', 'recovering') AND NOT awa.observes(r.spec)


-- name: last_start
-- Returns the runtime and the attempt that have last started the task of a job.
-- index: celery_jobs primary key
-- params: job_id
SELECT started_by::text, started_attempt FROM awa.celery_jobs WHERE job_id = %(job_id)s


-- name: begin_hooks
-- Records what a task reports before its hooks. Returns no row if its attempt has ended.
-- index: the indexes of awa.running_attempts, celery_jobs primary key
-- params: job_id, runtime_id, claim_no, position, task_id, state, retry
INSERT INTO awa.celery_jobs (job_id, task_id, reported, retry)
SELECT a.job_id, %(task_id)s, %(state)s, %(retry)s::text::json
  FROM awa.running_attempts(ARRAY[%(job_id)s::bigint]) a
 WHERE (a.runtime_id, a.claim_no, a.lane_seq) = (%(runtime_id)s::uuid, %(claim_no)s, %(position)s)
ON CONFLICT (job_id) DO UPDATE SET reported = excluded.reported, retry = excluded.retry
RETURNING job_id, awa.mark_transaction(%(runtime_id)s::uuid)


-- name: reported
-- Returns what the task of a job has reported before its hooks.
-- index: celery_jobs primary key
-- params: job_id
SELECT reported, retry::text FROM awa.celery_jobs WHERE job_id = %(job_id)s


-- name: still_reported
-- Returns the given jobs whose report from before their hooks is still stored.
-- index: celery_jobs primary key
-- params: job_ids, states
SELECT given.job_id
  FROM unnest(%(job_ids)b::bigint[], %(states)b::text[]) given(job_id, state)
 WHERE given.state = (SELECT j.reported FROM awa.celery_jobs j WHERE j.job_id = given.job_id)


-- name: end_hooks
-- Forgets what tasks have reported. The state of one that has retried itself counts until its next
-- attempt ends, and it may publish its next tasks again.
-- index: celery_jobs primary key
-- params: job_ids, task_ids, are_retried
INSERT INTO awa.celery_jobs AS j (job_id, task_id, reported)
SELECT u.job_id, u.task_id, CASE WHEN u.is_retried THEN 'RETRY' END
  FROM unnest(%(job_ids)b::bigint[], %(task_ids)b::text[], %(are_retried)b::boolean[])
       u(job_id, task_id, is_retried)
ON CONFLICT (job_id) DO UPDATE
   SET reported = excluded.reported, retry = NULL,
       has_continued = j.has_continued AND excluded.reported IS NULL


-- name: continue
-- Returns the given jobs that haven't published their next tasks yet, and records that they do.
-- index: celery_jobs primary key
-- params: job_ids, task_ids
INSERT INTO awa.celery_jobs AS j (job_id, task_id, has_continued)
SELECT *, true FROM unnest(%(job_ids)b::bigint[], %(task_ids)b::text[])
ON CONFLICT (job_id) DO UPDATE SET has_continued = true WHERE NOT j.has_continued
RETURNING job_id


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
-- index: celery_results (job_id), celery_jobs primary key
-- params: job_ids
WITH outdated AS (
    UPDATE awa.celery_jobs SET reported = NULL, retry = NULL
     WHERE job_id = ANY (%(job_ids)b::bigint[]) AND reported <> 'SUCCESS'
)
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


-- name: name_tasks
-- Records the task ids of the jobs of schedules.
-- index: celery_jobs primary key
-- params: job_ids, task_ids
INSERT INTO awa.celery_jobs (job_id, task_id)
SELECT * FROM unnest(%(job_ids)b::bigint[], %(task_ids)b::text[])
ON CONFLICT (job_id) DO UPDATE SET task_id = excluded.task_id


-- name: take_cancellations
-- Returns jobs whose cancellation has changed, as they are now, and leases them. The state of a
-- deleted job is null.
-- index: celery_cancellations (due_at); awa.find_job
-- bound: the due rows, until the limit is reached
-- params: kinds, limit, lease_s
WITH leased AS (
    UPDATE awa.celery_cancellations c SET due_at = now() + make_interval(secs => %(lease_s)s)
     WHERE c.job_id = ANY (ARRAY(
           SELECT k.job_id FROM awa.celery_cancellations k
            WHERE k.due_at <= now() AND k.kind = ANY (%(kinds)b::text[])
            ORDER BY k.due_at LIMIT %(limit)s FOR UPDATE SKIP LOCKED))
    RETURNING c.*
)
SELECT t.job_id, t.due_at, t.kind, j.state::text, j.metadata::text,
       extract(epoch FROM j.created_at)::float8, j.errors -> -1 ->> 'error'
  FROM leased t LEFT JOIN LATERAL awa.find_job(t.job_id) j ON true


-- name: end_cancellations
-- Deletes the rows of a lease, unless their jobs have changed again.
-- index: celery_cancellations primary key
-- params: job_ids, due_at
DELETE FROM awa.celery_cancellations c WHERE c.job_id = ANY (ARRAY(
       SELECT k.job_id FROM awa.celery_cancellations k
        WHERE k.job_id = ANY (%(job_ids)b::bigint[]) AND k.due_at = %(due_at)s
          FOR UPDATE SKIP LOCKED))
RETURNING c.job_id


-- name: save_notes
-- Stores the settings of an application that have no effect, and where it keeps results.
-- params: app, notes, has_other_backend
INSERT INTO awa.celery_notes VALUES (%(app)s, %(notes)s::text[], %(has_other_backend)s)
ON CONFLICT (app) DO UPDATE
   SET notes = excluded.notes, has_other_backend = excluded.has_other_backend


-- name: notes
-- Returns the settings without effect of the applications that have a worker.
SELECT n.app, n.notes FROM awa.celery_notes n
 WHERE EXISTS (SELECT FROM awa.runtimes r WHERE r.app = n.app AND r.state = 'alive')
 ORDER BY n.app LIMIT 20


-- name: blocked_chords
-- Returns incomplete chords that can't end, with the cause: a part is 'cancelled', the chord has no
-- size because it began in 'another_backend', or its other parts are 'missing'.
-- index: finished_jobs, celery_chords and celery_parts primary keys
-- bound: celery_chords; if one is incomplete, 10,000 rows of finished_jobs and 2,000 open jobs
WITH cancelled AS (
    SELECT c.group_id, f.job_id
      FROM (SELECT x.job_id, x.state, x.metadata FROM awa.finished_jobs x
             WHERE EXISTS (SELECT FROM awa.celery_chords k WHERE k.ended < k.size + k.added)
             ORDER BY x.job_id DESC LIMIT 10000) f
      JOIN awa.celery_chords c ON c.group_id = f.metadata #>> '{celery,group}'
     WHERE f.state = 'cancelled' AND c.ended < c.size + c.added
       AND NOT EXISTS (SELECT FROM awa.celery_parts p
                        WHERE p.group_id = c.group_id AND p.task_id = f.metadata #>> '{celery,id}')
     ORDER BY f.job_id LIMIT 100
), stalled AS (
    SELECT c.group_id FROM awa.celery_chords c
     WHERE c.ended < c.size + c.added AND c.changed_at < now() - interval '1 minute'
       AND c.group_id NOT IN (SELECT k.group_id FROM cancelled k)
     ORDER BY c.changed_at LIMIT 100
), open AS (
    -- The group of a chain's last task is in the canvas of its first, which may be unreadable.
    SELECT count(*) < 2000 AND bool_or(j.is_opaque) IS NOT TRUE AS is_whole,
           coalesce(string_agg(j.own, ''), '') AS text
      FROM (SELECT (x.metadata -> 'celery')::text AS own,
                   x.args::text ~ '"secret_(body|canvas)"' AS is_opaque
              FROM awa.jobs x
             WHERE x.state IN ('scheduled', 'available', 'running', 'retryable')
               AND EXISTS (SELECT FROM stalled) LIMIT 2000) j
)
SELECT 'cancelled' AS cause, k.group_id, k.job_id FROM cancelled k
UNION ALL
(SELECT 'another_backend', c.group_id, NULL FROM awa.celery_chords c WHERE c.size IS NULL
  ORDER BY c.changed_at LIMIT 100)
UNION ALL
SELECT 'missing', s.group_id, NULL FROM stalled s, open o
 WHERE o.is_whole AND strpos(o.text, s.group_id) = 0


-- name: save_worker
-- Stores a worker's data for `inspect`, and deletes the rows of workers that have stopped.
-- bound: the rows of celery_workers
-- params: runtime_id, name, about
WITH ended AS (
    DELETE FROM awa.celery_workers w WHERE w.runtime_id = ANY (ARRAY(
           SELECT k.runtime_id FROM awa.celery_workers k
            WHERE k.runtime_id <> %(runtime_id)s AND NOT EXISTS (
                  SELECT FROM awa.runtimes r WHERE r.id = k.runtime_id AND r.state = 'alive')
              FOR UPDATE SKIP LOCKED))
)
INSERT INTO awa.celery_workers (runtime_id, name, about)
VALUES (%(runtime_id)s, %(name)s, %(about)s::text::json)
ON CONFLICT (runtime_id) DO NOTHING


-- name: save_totals
-- Stores how many tasks of each name a worker has started.
-- index: celery_workers primary key
-- params: runtime_id, totals
UPDATE awa.celery_workers SET totals = %(totals)s::text::json WHERE runtime_id = %(runtime_id)s


-- name: workers
-- Returns the workers that respond.
-- bound: the live runtimes
-- params: stale_s
SELECT r.id, w.name, r.pid, extract(epoch FROM now() - r.started_at)::int, r.queues::text,
       coalesce(w.about, '{}')::text, coalesce(w.totals, '{}')::text
  FROM awa.runtimes r JOIN awa.celery_workers w ON w.runtime_id = r.id
 WHERE r.state = 'alive' AND r.heartbeat_at > now() - make_interval(secs => %(stale_s)s)
 ORDER BY 2, r.started_at


-- name: claimed_tasks
-- Returns the tasks that workers have claimed, in the order in which they start.
-- bound: the running jobs
-- params: limit
SELECT j.runtime_id, j.id, j.kind, j.queue, j.args::text, j.metadata::text, j.attempt,
       extract(epoch FROM j.created_at)::float8, extract(epoch FROM j.attempted_at)::float8
  FROM awa.jobs j WHERE j.state = 'running' AND j.metadata ? 'celery'
 ORDER BY j.attempted_at, j.priority, j.id LIMIT %(limit)s


-- name: scheduled_tasks
-- Returns tasks that aren't due.
-- bound: the jobs of these queues and states, until the limit is reached
-- params: queues, or null for all; limit
SELECT NULL::uuid, j.id, j.kind, j.queue, j.args::text, j.metadata::text, j.attempt,
       extract(epoch FROM j.created_at)::float8, extract(epoch FROM j.run_at)::float8
  FROM awa.jobs j
 WHERE (j.queue = ANY (%(queues)b::text[])) IS NOT FALSE AND j.metadata ? 'celery'
   AND j.state IN ('scheduled', 'retryable')
 LIMIT %(limit)s


-- name: due_tasks
-- Returns the due tasks in a range of positions. The newest is at 0, and the oldest at -1.
-- index: the indexes of awa.find_job
-- bound: the due jobs of the queue
-- params: queue, start, end, limit
WITH due AS (
    SELECT j.id, row_number() OVER (ORDER BY j.id DESC) - 1 AS place, count(*) OVER () AS length
      FROM awa.jobs j
     WHERE j.queue = %(queue)s::text AND j.state = 'available' AND j.metadata ? 'celery'
), page AS (
    SELECT d.id FROM due d
     WHERE d.place BETWEEN %(start)s::bigint + CASE WHEN %(start)s < 0 THEN d.length ELSE 0 END
                       AND %(end)s::bigint + CASE WHEN %(end)s < 0 THEN d.length ELSE 0 END
     ORDER BY d.place LIMIT %(limit)s
)
SELECT NULL::uuid, j.id, j.kind, j.queue, j.args::text, j.metadata::text, j.attempt,
       extract(epoch FROM j.created_at)::float8, extract(epoch FROM j.run_at)::float8
  FROM page w CROSS JOIN LATERAL awa.find_job(w.id) j ORDER BY j.id DESC


-- name: queue_names
-- Returns the queues that have had a due job.
-- bound: the lanes
-- params: limit
SELECT DISTINCT l.queue FROM awa.lanes l ORDER BY 1 LIMIT %(limit)s


-- name: queue_length
-- Returns how many jobs of a queue are due, and how many workers serve it.
-- index: the indexes of awa.lane_backlog_of; deferred_jobs (queue, job_id) of parked jobs
-- bound: the due jobs of the queue
-- params: queue
SELECT (SELECT count(*) FROM awa.lane_backlog_of(ARRAY[%(queue)s::text], NULL))
       + (SELECT count(*) FROM awa.deferred_jobs d
           WHERE d.queue = %(queue)s::text AND d.state = 'available'),
       (SELECT count(*) FROM awa.runtimes r WHERE r.state = 'alive' AND r.queues ? %(queue)s::text)


-- name: revoked_ids
-- Returns the task ids that are revoked. The other keys are stamps.
-- params: limit
SELECT r.key FROM awa.celery_revoked r WHERE NOT starts_with(r.key, '[') LIMIT %(limit)s


-- name: expire
-- Deletes expired results, chords, revocations and cancellations. Returns a row for each.
-- params: limit, now
SELECT FROM generate_series(1, awa.celery_expire(%(limit)s, %(now)s::timestamptz))
