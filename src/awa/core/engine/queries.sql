-- name: enter_barrier
-- Enters the barrier of a lease, and sets the limits of a maintenance task's transaction. Compiling
-- a plan (jit) would take many times as long as running it.
-- bound: waits at most for one take-over
-- params: name, statement_ms, lock_ms, idle_ms
-- Maintenance tasks share the barrier. A new leader (close_barrier) waits until none is inside.
-- still_leads then checks the lease in a new statement, because this one's snapshot is older than
-- its wait.
SELECT set_config('statement_timeout', %(statement_ms)s::text, true),
       set_config('lock_timeout', %(lock_ms)s::text, true),
       set_config('idle_in_transaction_session_timeout', %(idle_ms)s::text, true),
       set_config('jit', 'off', true), set_config('search_path', 'pg_catalog, pg_temp', true),
       awa.lock_gate(awa.maintenance_lock(), hashtext(%(name)s), 'shared')


-- name: lock_holders
-- Returns the sessions of other programs that hold advisory locks of Awa.
-- bound: the bound of awa.foreign_locks; returns five
SELECT f.pid, a.usename AS role, a.application_name AS application,
       array_agg(DISTINCT f.class) AS classes
  FROM awa.foreign_locks() f LEFT JOIN pg_stat_activity a ON a.pid = f.pid
 GROUP BY 1, 2, 3 ORDER BY max(f.class) DESC, 1 LIMIT 5


-- name: still_leads
-- Returns whether this runtime still holds the lease and is alive. Also announces its schema
-- version, for awa.is_older_leader.
-- index: leases and runtimes primary keys
-- params: name, holder, fence, version
-- A runtime that was declared dead registers under a new id, and may take the lease again under
-- that.
SELECT holder = %(holder)s::uuid AND fence = %(fence)s AND expires_at > clock_timestamp()
       AND NOT EXISTS (SELECT FROM awa.runtimes r WHERE r.id = holder
                          AND r.state <> 'alive') AS leads
  FROM (SELECT set_config('awa.leader_version', %(version)s::text, true) OFFSET 0) announced
  LEFT JOIN awa.leases ON name = %(name)s


-- name: running
-- Returns the number of running jobs by runtime and queue.
-- index: as awa.open_attempts
-- bound: looked_max attempts
-- params: runtimes (null: all), looked_max
SELECT k.runtime_id, l.queue, awa.within_slots(k.runtime_id, l.queue, count(*)) AS jobs,
       sum(count(*)) OVER ()::bigint AS looked
  FROM (SELECT t.id AS runtime_id, o.lane_id
          FROM awa.runtimes t CROSS JOIN LATERAL awa.open_attempts(t.id,
              t.open_since - interval '1 second') o
         WHERE NOT t.settled AND (%(runtimes)b::uuid[] IS NULL OR t.id = ANY (%(runtimes)b::uuid[]))
         LIMIT %(looked_max)s) k
  JOIN awa.lanes l ON l.lane_id = k.lane_id
 GROUP BY k.runtime_id, l.queue


-- name: leader
-- Returns the maintenance leader and the remaining time of its lease.
SELECT l.holder AS id, t.host, t.pid, l.acquired_at, l.fence,
       extract(epoch FROM l.expires_at - clock_timestamp())::float8 AS lease_left_s
  FROM awa.leases l LEFT JOIN awa.runtimes t ON t.id = l.holder
 WHERE l.name = 'maintenance' AND l.expires_at > clock_timestamp()


-- name: runtimes
-- Returns a page of runtimes, newest first, and which one is the leader.
-- bound: the runtimes of the last hours; max_rows come back
-- params: before_at and before_id (null: from the newest), with_ended, queue (those that serve it,
--         null: any), max_rows
SELECT t.id, t.state, t.host, t.pid, t.version, t.release, t.roles, t.queues, t.started_at,
       t.all_queues_slots, coalesce(t.except_queues, '{}') AS except_queues,
       seen.heartbeat_at, t.ended_at, t.lost_slots, t.lost_kinds, t.blocked_s, t.blocked_by,
       greatest(0, extract(epoch FROM clock_timestamp() - seen.heartbeat_at))::float8
           AS heartbeat_age_s,
       EXISTS (SELECT FROM awa.leases l WHERE l.name = 'maintenance' AND l.holder = t.id
                  AND l.expires_at > clock_timestamp()) AS is_leader
  FROM awa.runtimes t, coalesce(t.silent_since, t.heartbeat_at) seen(heartbeat_at)
 WHERE (%(with_ended)s OR t.state = 'alive')
   AND (%(queue)s::text IS NULL OR t.queues ? %(queue)s::text
        OR t.id IN (SELECT w.runtime_id FROM awa.all_queues_workers(ARRAY[%(queue)s::text]) w))
   AND (%(before_id)s::uuid IS NULL OR (t.started_at, t.id) < (%(before_at)s::timestamptz,
       %(before_id)s::uuid))
 ORDER BY t.started_at DESC, t.id DESC
 LIMIT %(max_rows)s


-- name: claim
-- Claims jobs of a queue for a runtime.
-- moves: available -> running
-- bound: max_jobs; with kinds, also the search for them in each lane
-- params: queue, max_jobs, runtime_id, deadline_s (null: none); kinds (null: all) and read_to (see
--         awa.claim_jobs); used_numbers (see awa.unused_claim_no); confirms_later
-- args stays text, because the handler's own decoder parses it. Times are seconds since 1970. The
-- settings are in an argument, which saves planning a join.
-- With confirms_later, the commit releases the lane without waiting for the disk. No job starts
-- before awa.confirm_claim has committed, so the loss of such a claim has no effect.
SELECT job_id, lane_id, claim_no, lane_seq, queue, priority, kind, args::text, attempt,
       max_attempts, tags, metadata,
       errors, date_part('epoch', run_at), date_part('epoch', created_at),
       date_part('epoch', ready_at),
       date_part('epoch', claimed_at), date_part('epoch', deadline_at)
  FROM awa.claim_jobs(
           CASE WHEN concat(set_config('awa.used_claim_numbers', %(used_numbers)s, true),
                            CASE WHEN %(confirms_later)s
                                 THEN set_config('synchronous_commit', 'off', true) END) <> ''
                THEN %(queue)s::text END,
           %(max_jobs)s, %(runtime_id)s::uuid, %(deadline_s)s::float8,
           %(kinds)s::text[], %(read_to)s::jsonb)


-- name: concurrency_of
-- Returns the concurrency key of a job, its limit, how many jobs use it, and whether this job is
-- one of them.
-- index: ready_entries (job_id), deferred_jobs and finished_jobs primary keys,
--        concurrency_admissions primary key
-- bound: one job, and the admitted jobs with its key
-- params: id
WITH job AS (
    SELECT d.concurrency_key AS key, d.concurrency_limit AS places FROM awa.deferred_jobs d
     WHERE d.job_id = %(id)s
    UNION ALL
    SELECT f.concurrency_key, f.concurrency_limit FROM awa.finished_jobs f WHERE f.job_id = %(id)s
    UNION ALL
    (SELECT r.concurrency_key, r.concurrency_limit FROM awa.ready_entries r WHERE r.job_id = %(id)s
      ORDER BY r.lane_seq DESC LIMIT 1)
)
SELECT j.key, j.places AS limit, count(a.place) AS used,
       coalesce(bool_or(a.job_id = %(id)s AND NOT a.is_kept), false) AS admitted
  FROM (SELECT * FROM job WHERE key IS NOT NULL LIMIT 1) j
  LEFT JOIN awa.used_permits(j.key) a ON true
 GROUP BY j.key, j.places


-- name: enqueue
-- Adds jobs that differ only in their arguments.
-- bound: the caller's chunk
-- params: args, a binary array, because a text array would escape every quote; options, a JSON
--         object
SELECT e.job_ids, e.state, e.created_at
  FROM awa.enqueue_alike(
           %(args)b::json[],
           pg_catalog.jsonb_populate_record(awa.default_options(), %(options)s::jsonb)) e


-- name: enqueue_alone
-- As enqueue, in a transaction of its own, and wakes an idle worker after the commit.
-- bound: the caller's chunk
-- params: as engine/enqueue
CALL awa.enqueue_and_wake(%(args)b::json[], %(options)s::jsonb)


-- name: enqueue_many
-- Adds jobs with different options. Returns a row for each in the given order, or only the
-- conflicts.
-- bound: the caller's chunk
-- params: args, as engine/enqueue; options, a JSON array with an object for each job
SELECT e.ord, e.job_id, e.state, e.created_at, e.outcome
  FROM awa.enqueue_many(%(args)b::json[], %(options)s::jsonb) e ORDER BY e.ord


-- name: get_job
-- Returns one job.
-- params: id
SELECT id, kind, queue, state, priority, attempt, max_attempts, unless_large(args, 256) AS args,
       tags, unless_large(metadata, 256) AS metadata, errors,
       run_at, created_at, ready_at,
       attempted_at, finalized_at, deadline_at, runtime_id, enqueue_shard, progress,
       CASE WHEN state = 'completed' THEN awa.result_of(id) END AS result
  FROM awa.find_job(%(id)s)


-- name: store_results
-- Stores the results of completed jobs.
-- params: ids; values, a binary array as in engine/enqueue
SELECT awa.store_results(%(ids)b::bigint[], %(values)b::json[])


-- name: reschedule
-- Gives locked waiting jobs another due time.
-- params: ids, lanes, seqs and slots (the result of awa.lock_waiting), run_at
SELECT job_id, outcome, detail, before, holder
  FROM awa.reschedule_jobs(%(ids)s::bigint[], %(lanes)s::int[], %(seqs)s::bigint[],
                           %(slots)s::smallint[], %(run_at)s::timestamptz, NULL)


-- name: kept_keys
-- Returns the last state of deleted jobs that still hold their unique key.
-- index: kept_unique_keys primary key
-- params: ids
SELECT p.job_id, p.state FROM awa.kept_unique_keys p WHERE p.job_id = ANY (%(ids)s::bigint[])


-- name: register_runtime
-- Registers a runtime.
-- params: id, host, pid, version, roles; queues, a JSON object with the maximum number of running
--         jobs by queue; app, and the names of the schedules that its program declares (null: it
--         doesn't manage schedules); kinds whose tasks have an on_failed hook (null: unknown); all
--         kinds that it can run (null: unknown); whether it isolates suspects; release (or null);
--         releases_turns; max_workers (or null); schema_version
-- Also creates the lanes of its queues, so that no enqueue has to do that in a long transaction.
INSERT INTO awa.runtimes (id, host, pid, version, roles, queues, app, schedules, on_failed,
                          kinds, suspects, release, releases_turns, max_workers, retention,
                          schema_version)
VALUES (%(id)s, %(host)s, %(pid)s, %(version)s, %(roles)s::text[], %(queues)s::jsonb, %(app)s,
        %(schedules)s::text[],
        %(on_failed)s::text[], %(kinds)s::text[], CASE WHEN %(isolates)s THEN '{}'::bigint[] END,
        %(release)s, %(releases_turns)s, %(max_workers)s, '{}', %(schema_version)s)
RETURNING started_at AS db_now,
          (SELECT count(awa.lane_for(q, 2)) FROM jsonb_object_keys(queues) q) AS lanes,
          awa.note_release(CASE WHEN 'worker' = ANY (roles) THEN release END,
                           ARRAY(SELECT jsonb_object_keys(queues)), id) IS NULL AS unnamed


-- name: set_roles
-- Records the roles of a runtime that has taken on another one.
-- params: id, roles
UPDATE awa.runtimes SET roles = %(roles)s::text[] WHERE id = %(id)s


-- name: report_trouble
-- Records what keeps a runtime from running jobs.
-- params: id, and the fields of WorkerProblems
UPDATE awa.runtimes
   SET lost_slots = %(lost_slots)s, lost_kinds = %(lost_kinds)s::text[],
       blocked_s = %(blocked_s)s, blocked_by = %(blocked_by)s,
       abandoned_threads = %(abandoned_threads)s, abandoned_by = %(abandoned_by)s::text[],
       is_retiring = %(is_retiring)s, replacement_waits = %(replacement_waits)s
 WHERE id = %(id)s
RETURNING id


-- name: stop_runtime
-- Records that a runtime has ended.
-- params: id
UPDATE awa.runtimes SET state = 'stopped', ended_at = clock_timestamp() WHERE id = %(id)s
    AND state = 'alive'
RETURNING id


-- name: unique_holders
-- Returns the job for each id. Its columns are null if it doesn't exist, or if the role can't read
-- jobs. JSON and UUIDs are text: see job_texts.py.
-- params: ids
SELECT readable, j.id, j.kind, j.queue, j.state, j.priority, j.attempt, j.max_attempts,
       j.args::text AS args, j.tags, j.metadata::text AS metadata, j.errors::text AS errors,
       j.run_at, j.created_at, j.ready_at, j.attempted_at, j.finalized_at, j.deadline_at,
       j.runtime_id::text AS runtime_id, j.enqueue_shard, j.progress::text AS progress
  FROM pg_catalog.unnest(%(ids)s::bigint[]) u(holder)
 CROSS JOIN has_table_privilege('awa.jobs', 'SELECT') readable
  LEFT JOIN LATERAL (SELECT * FROM awa.find_job(u.holder) WHERE readable OFFSET 0) j ON true


-- name: mark_idle
-- Marks the listener's session as idle. Returns the id of a transaction (null: not marked) and
-- whether all earlier ones have ended. These may have found no idle session, and sent no
-- notification. Jobs from the coordinator of Citus never send one.
-- params: queue
SELECT m.marked_by::text::bigint AS marked_by,
       to_regnamespace('awa_citus') IS NOT NULL AS must_poll,
       pg_snapshot_xmin(pg_current_snapshot()) >= m.marked_by AS announced
  FROM (SELECT CASE WHEN awa.mark_idle(%(queue)s)
                    THEN pg_current_xact_id() END AS marked_by OFFSET 0) m


-- name: has_ended
-- Returns whether a transaction and all earlier ones have ended.
-- params: txid
SELECT pg_snapshot_xmin(pg_current_snapshot()) > %(txid)s::text::xid8 AS ended
