-- name: troubled_schedules
-- Returns schedules that an error has stopped, that are overdue, that have long been paused, or that
-- workers have long declared differently.
-- index: cron_jobs_paused, cron_jobs_stopped, cron_jobs_due
-- bound: max_rows of each trouble
-- params: disputed_s, overdue_s, paused_s, max_rows
WITH running AS NOT MATERIALIZED (
    SELECT * FROM awa.cron_jobs c WHERE c.paused_at IS NULL AND c.retired_at IS NULL
)
SELECT DISTINCT ON (t.name) t.name, t.last_error, t.trouble,
       extract(epoch FROM now() - t.since)::float8 AS age_s
  FROM ((SELECT c.name, c.last_error, 'paused' AS trouble, c.paused_at AS since FROM awa.cron_jobs c
          WHERE c.paused_at < now() - make_interval(secs => %(paused_s)s) AND c.retired_at IS NULL
          ORDER BY c.paused_at LIMIT %(max_rows)s)
        UNION ALL
        (SELECT c.name, c.last_error, 'stopped', c.due_at FROM running c
          WHERE c.last_error IS NOT NULL ORDER BY c.name LIMIT %(max_rows)s)
        UNION ALL
        (SELECT c.name, c.last_error, 'overdue', c.due_at FROM running c
          WHERE c.due_at < now() - make_interval(secs => %(overdue_s)s) AND c.last_error IS NULL
          ORDER BY c.due_at LIMIT %(max_rows)s)
        UNION ALL
        (SELECT c.name, c.last_error, 'disputed', c.due_at
           FROM awa.disputed_schedules() d JOIN running c ON c.name = d.name AND c.app <> ''
          WHERE d.since < now() - make_interval(secs => %(disputed_s)s) LIMIT %(max_rows)s)) t
 ORDER BY t.name, t.trouble = 'disputed'


-- name: lost_follow_ups
-- Returns the kinds of failed jobs whose on_failed jobs weren't enqueued, with the latest job.
-- index: finished_jobs_lost_follow_ups
-- bound: max_rows jobs
-- params: window_s, max_rows
SELECT f.kind, count(*) AS jobs, (array_agg(f.job_id ORDER BY f.finalized_at DESC))[1] AS job_id,
       array_agg(DISTINCT f.queue) AS queues, sum(count(*)) OVER ()::bigint AS looked
  FROM (SELECT e.job_id, e.kind, e.queue, e.finalized_at, e.errors, e.attempt
          FROM awa.finished_jobs e
         WHERE e.state = 'failed' AND e.errors @> '[{"lost_follow_ups": true}]'
           AND e.finalized_at > now() - make_interval(secs => %(window_s)s)
         ORDER BY e.finalized_at DESC LIMIT %(max_rows)s) f
 -- An earlier failure doesn't count. An attempt that waited for a callback has two errors.
 WHERE f.errors -> -1 ? 'lost_follow_ups'
    OR f.errors -> -2 @> jsonb_build_object('kind', 'LostFollowUps', 'attempt', f.attempt)
 GROUP BY f.kind ORDER BY f.kind


-- name: failed_kinds
-- Returns the kinds with recent permanent failures, with the latest job of each. A kind
-- whose latest jobs all killed their worker is left out, because those have their own finding.
-- workflow_kind is the kind of the workflows that most of the latest jobs made fail, if any.
-- index: finished_jobs_failed_at, finished_jobs primary key; the indexes of awa.failed_workflow_of
--        and awa.copies_of
-- bound: max_rows jobs, and the errors of 20 for each kind
-- params: window_s, max_rows
SELECT k.kind, k.jobs, k.copied, k.queues, k.looked, j.*,
       (SELECT awa.has_rerun_from_step()) AS has_rerun_from_step,
       (SELECT nullif(mode() WITHIN GROUP (ORDER BY coalesce(w.kind, '')), '')
          FROM unnest(k.latest) i, awa.failed_workflow_of(i) w) AS workflow_kind
  FROM (SELECT f.kind, count(*) AS jobs, array_agg(DISTINCT f.queue) AS queues,
               count(*) FILTER (WHERE (SELECT awa.has_rerun_from_step()) AND f.is_workflow
                                  AND EXISTS (SELECT FROM awa.copies_of(f.job_id))) AS copied,
               (array_agg(f.job_id ORDER BY f.finalized_at DESC))[:20] AS latest,
               sum(count(*)) OVER ()::bigint AS looked
          FROM (SELECT e.job_id, e.kind, e.queue, e.finalized_at,
                       e.metadata ? '_awa_workflow' AS is_workflow
                  FROM awa.finished_jobs e
                 WHERE e.state = 'failed'
                   AND e.finalized_at > now() - make_interval(secs => %(window_s)s)
                 ORDER BY e.finalized_at DESC LIMIT %(max_rows)s) f
         GROUP BY f.kind) k
 CROSS JOIN LATERAL (
       SELECT e.* FROM unnest(k.latest) i(job_id) CROSS JOIN LATERAL (
              SELECT x.job_id, x.queue, x.errors -> -1 ->> 'kind' AS error,
                     x.attempt >= x.max_attempts AS used_all_attempts,
                     awa.halts_key(x.concurrency_key, x.state, x.metadata) AS halts_key
                FROM awa.finished_jobs x WHERE x.job_id = i.job_id OFFSET 0) e
        WHERE e.error IS DISTINCT FROM 'WorkerKilled' LIMIT 1) j
 ORDER BY k.jobs DESC, k.kind


-- name: crashes
-- Returns the processes that have lately ended without a shutdown, newest first.
-- index: events_by_action
-- bound: the events of the period; returns max_rows
-- params: window_s, max_rows
SELECT e.details ->> 'host' AS host, e.details ->> 'pid' AS pid,
       coalesce(e.details ->> 'exit', 'stopped sending heartbeats') AS exit,
       e.action = 'worker.lost' AS is_lost, coalesce(e.details -> 'kinds', '[]') AS kinds,
       extract(epoch FROM now() - e.at)::float8 AS age_s
  FROM awa.events e
 WHERE NOT starts_with(e.action, 'job.') AND e.action IN ('worker.crashed', 'worker.lost')
   AND e.at > now() - make_interval(secs => %(window_s)s)
   -- A lost host takes its maintenance process along, which isn't another crash.
   AND (e.details -> 'roles' ? 'worker' OR e.details ? 'exit')
 ORDER BY e.at DESC LIMIT %(max_rows)s


-- name: culprits
-- Returns the jobs that have lately killed their worker and are still failed for it, by id.
-- index: events_by_action, finished_jobs primary key
-- bound: the events of the period; examines the newest max_rows jobs
-- params: window_s, max_rows
SELECT DISTINCT ON (f.job_id) f.job_id AS id, f.kind, f.queue, k.exit, k.at
  FROM (SELECT e.subject, e.at, e.details ->> 'exit' AS exit FROM awa.events e
         WHERE NOT starts_with(e.action, 'job.') AND e.action = 'worker.killed_by_job'
           AND e.at > now() - make_interval(secs => %(window_s)s)
         ORDER BY e.at DESC LIMIT %(max_rows)s) k
 CROSS JOIN LATERAL (
       SELECT x.job_id, x.kind, x.queue FROM awa.finished_jobs x
        WHERE x.job_id = k.subject::bigint AND x.state = 'failed'
          AND x.errors -> -1 ->> 'kind' = 'WorkerKilled' OFFSET 0) f
 ORDER BY f.job_id, k.at DESC


-- name: ready_operations
-- Counts the operations that haven't started although they wait for neither a time nor an approval.
-- index: the partial index of active operations
SELECT count(*) AS operations FROM awa.batch_operations o
 WHERE o.state = 'pending' AND (o.not_before > now()) IS NOT TRUE
   AND o.approval ->> 'state' IS DISTINCT FROM 'requested'


-- name: storage
-- Returns the storage of the schema and estimates of its size. rows_about is null without an
-- estimate.
-- bound: one row; estimates, no table is read
SELECT awa.storage() AS storage,
       (SELECT max(m.applied_at) FROM awa.schema_migrations m) AS applied_at,
       (SELECT sum(b)::bigint FROM unnest(awa.slot_bytes()) b) AS bytes,
       (SELECT CASE WHEN bool_or(c.reltuples < 0 AND pg_relation_size(c.oid) > 0) THEN NULL
                    ELSE sum(greatest(0, c.reltuples))::bigint END FROM pg_class c
         WHERE c.relnamespace = 'awa'::regnamespace AND c.relname ~ '^ready_entries(_[0-9]+)?$'
           AND c.relkind = 'r') AS rows_about


-- name: kinds_elsewhere
-- Returns deferred, running and ended jobs by kind, state and queue, without the completed jobs
-- that have no row in finished_jobs.
-- index: primary keys; running as awa.open_attempts
-- bound: looked_max rows of each table; the newest ended jobs
-- params: looked_max
SELECT j.place, j.kind, j.state, j.queue,
       awa.within_slots(j.runtime_id, j.queue, count(*)) AS jobs,
       sum(count(*)) OVER (PARTITION BY j.place)::bigint AS looked
  FROM ((SELECT 'deferred' AS place, d.kind, d.state, NULL::uuid AS runtime_id, d.queue
           FROM awa.deferred_jobs d
          WHERE d.state <> 'available' ORDER BY d.job_id DESC LIMIT %(looked_max)s)
        UNION ALL
        (SELECT 'finished', f.kind, f.state, NULL, f.queue FROM awa.finished_jobs f
          ORDER BY f.job_id DESC LIMIT %(looked_max)s)
        UNION ALL
        (SELECT 'running', r.kind, r.state, r.runtime_id, r.queue FROM awa.running_jobs r
          LIMIT %(looked_max)s)) j
 GROUP BY j.place, j.kind, j.state, j.runtime_id, j.queue


-- name: kinds_waiting
-- Returns available jobs by kind and queue.
-- index: the indexes of awa.lane_backlog and awa.parked_backlog_of
-- bound: looked_max rows in lanes, and as many that are parked
-- params: looked_max
SELECT 'backlog' AS place, k.kind, 'available' AS state, coalesce(k.queue, l.queue) AS queue,
       sum(k.jobs)::bigint AS jobs, sum(sum(k.jobs)) OVER ()::bigint AS looked
  FROM (SELECT j.kind, NULL AS queue, j.lane_id, count(*) AS jobs
          FROM (SELECT b.kind, b.lane_id FROM awa.lane_backlog b LIMIT %(looked_max)s) j
         GROUP BY j.kind, j.lane_id
        UNION ALL
        SELECT j.kind, j.queue, NULL, count(*)
          FROM (SELECT p.kind, p.queue FROM awa.parked_backlog_of(NULL, NULL) p
                 LIMIT %(looked_max)s) j
         GROUP BY j.kind, j.queue) k
  LEFT JOIN awa.lanes l ON l.lane_id = k.lane_id
 GROUP BY k.kind, coalesce(k.queue, l.queue)


-- name: retried_kinds
-- Returns the kinds and queues of the jobs that wait for a retry, and whether their latest attempts
-- have only asked for that.
-- index: deferred_jobs_by_state, deferred_jobs (queue, job_id)
-- bound: max_rows jobs, and the errors of 20 for each kind and queue
-- params: max_rows
SELECT k.kind, k.queue, (
       SELECT bool_and(awa.is_pacing('retried', CASE WHEN e.error -> 'attempt' = to_jsonb(e.attempt)
                                                     THEN e.error END))
         FROM unnest(k.latest) i(job_id) CROSS JOIN LATERAL (
              SELECT x.attempt, x.errors -> -1 AS error FROM awa.deferred_jobs x
               WHERE x.queue = k.queue AND x.job_id = i.job_id OFFSET 0) e) AS is_pacing
  FROM (SELECT r.kind, r.queue, (array_agg(r.job_id ORDER BY r.deferred_at DESC))[:20] AS latest
          FROM (SELECT d.job_id, d.kind, d.queue, d.deferred_at FROM awa.deferred_jobs d
                 WHERE nullif(d.state, 'scheduled') IS NOT NULL AND d.state = 'retryable'
                 LIMIT %(max_rows)s) r
         GROUP BY r.kind, r.queue) k


-- name: returned_in_backlogs
-- Returns the same as maintaining/unknown_kinds, for the returned jobs that are available again.
-- index: the indexes of awa.lane_backlog_of and awa.parked_backlog_of; runtimes_unsettled
-- bound: for each queue, max_rows jobs in lanes and as many that are parked
-- params: queues, max_rows
SELECT k.*, w.*
  FROM (SELECT q.queue, j.kind, count(*) AS jobs,
               min(awa.iso_time(j.errors -> -1 ->> 'at')) AS since
          FROM unnest(%(queues)s::text[]) q(queue)
         CROSS JOIN LATERAL (
               (SELECT b.kind, b.attempt, b.errors FROM awa.lane_backlog_of(ARRAY[q.queue], NULL) b
                 LIMIT %(max_rows)s)
               UNION ALL
               (SELECT p.kind, p.attempt, p.errors
                  FROM awa.parked_backlog_of(ARRAY[q.queue], NULL) p LIMIT %(max_rows)s)) j
         WHERE j.errors -> -1 ->> 'kind' = 'UnknownJobKind'
           AND j.errors -> -1 -> 'attempt' = to_jsonb(j.attempt + 1)
         GROUP BY q.queue, j.kind) k
 CROSS JOIN LATERAL (
       SELECT count(*) AS workers, count(*) FILTER (WHERE k.kind = ANY (r.kinds)) AS knowing
         FROM awa.runtimes r WHERE r.state = 'alive' AND awa.would_claim(r, k.queue, k.kind)) w
 WHERE k.since IS NOT NULL


-- name: missing_rights
-- Returns for each purpose of awa.grant_role the objects on which the current role lacks rights.
-- bound: the objects of one schema
-- A role can do without browser sessions, a fleet's members, the results of Celery tasks and the
-- producers' view of schedules, and a viewer without sequences.
SELECT current_user AS role, p.purpose, ARRAY(
           SELECT DISTINCT split_part(r.name, '(', 1) FROM awa.rights_of(p.purpose) r
            WHERE r.name <> 'awa.http_sessions'
              AND r.name !~ 'fleet_(name|roster)|celery_read|schedule_times'
              AND r.name !~ 'applied_migrations|needs_(repair|recovery)'  -- only for awa migrate
              AND NOT CASE r.kind
                  WHEN 'TABLE' THEN has_table_privilege(r.name, r.privilege)
                  WHEN 'FUNCTION' THEN has_function_privilege(r.name, r.privilege)
                  ELSE p.purpose = 'viewer' OR has_sequence_privilege(r.name, r.privilege) END
            ORDER BY 1) AS objects
  FROM (VALUES ('viewer'), ('operator'), ('runtime')) p(purpose)


-- name: open_schemas
-- Returns the schemas of the default search_path, and public and awa, with the other roles that may
-- create functions there. Owners of the database and of Awa's schema are trusted.
-- bound: the roles times a few schemas
SELECT quote_ident(n.nspname) AS schema,
       CASE WHEN has_schema_privilege('public', n.oid, 'CREATE') THEN '{PUBLIC}' ELSE ARRAY(
           SELECT quote_ident(r.rolname) FROM pg_roles r
            WHERE has_schema_privilege(r.oid, n.oid, 'CREATE') AND r.rolname <> current_user
              AND NOT pg_has_role(r.oid, 'pg_database_owner', 'MEMBER')
              AND NOT pg_has_role(r.oid, a.nspowner, 'MEMBER') ORDER BY 1) END AS roles
  FROM pg_namespace n, pg_namespace a, pg_settings s
 WHERE a.nspname = 'awa' AND s.name = 'search_path'
   AND (n.nspname IN ('public', 'awa', current_user)
        OR quote_ident(n.nspname) = ANY (regexp_split_to_array(s.reset_val, ' *, *')))
 ORDER BY 1


-- name: oldest_transaction
-- Returns the session with the oldest open transaction, which prevents vacuum from removing rows.
-- bound: the sessions of this database
-- Without the right to see another role's session, the server shows only its process, and `visible`
-- is false. `hidden` counts such sessions.
SELECT a.pid, a.state, a.application_name AS application, a.xact_start IS NOT NULL AS visible,
       extract(epoch FROM clock_timestamp() - a.xact_start)::float8 AS age_s,
       count(*) FILTER (WHERE a.backend_type IS NULL) OVER () AS hidden
  FROM pg_stat_activity a
 WHERE a.datname = current_database() AND a.pid <> pg_backend_pid()
   -- Autovacuum, which has no user, may run for hours and holds nothing back.
   AND a.usesysid IS NOT NULL
   AND (a.xact_start IS NOT NULL OR a.backend_xmin IS NOT NULL OR a.backend_xid IS NOT NULL)
 ORDER BY a.xact_start, greatest(age(a.backend_xmin), age(a.backend_xid)) DESC NULLS LAST
 LIMIT 1


-- name: open_operations
-- Returns the active batch operations, in the order in which they run.
-- index: batch_operations (priority, submitted_at, id) of those that have not ended
-- bound: max_rows
-- params: max_rows
SELECT o.id, o.op_kind, o.state, o.filter, o.spec, o.total_matched, o.processed, o.skipped,
       o.errored,
       o.total_matched - o.processed - o.skipped - o.errored AS pending, o.submitted_by,
       o.submitted_at, o.reason, o.started_at, o.paused_from, o.paused_by, o.throttle
  FROM awa.batch_operations o
 WHERE o.state IN ('pending', 'scanning', 'running', 'paused', 'cancelling')
 ORDER BY o.priority, o.submitted_at, o.id
 LIMIT %(max_rows)s


-- name: pending_follow_ups
-- Returns pending on_failed hooks by kind, and whether an active runtime knows the kind.
-- index: owed_follow_ups (kind, id); runtimes_unsettled
-- bound: the oldest `limit` hooks
-- params: stale_s (time without heartbeats after which a runtime counts as dead), limit
SELECT o.kind, count(*) AS owed, extract(epoch
                                         FROM clock_timestamp() - min(o.owed_at))::float8
                                              AS oldest_s,
       EXISTS (SELECT FROM awa.runtimes r
                WHERE r.state = 'alive'
                  AND r.heartbeat_at > clock_timestamp() - make_interval(secs => %(stale_s)s)
                  AND o.kind = ANY (r.on_failed)) AS known
  FROM (SELECT k.kind, k.owed_at FROM awa.owed_follow_ups k
         WHERE k.job_id <> ALL ((SELECT awa.delayed_jobs())::bigint[])
         ORDER BY k.id LIMIT %(limit)s) o
 GROUP BY o.kind ORDER BY o.kind


-- name: paused
-- Returns the paused queues.
-- index: queue_meta, a small table
-- bound: max_rows
-- params: max_rows
SELECT m.queue, m.paused_by, m.paused_at, m.paused_reason FROM awa.queue_meta m WHERE m.paused
 ORDER BY m.queue LIMIT %(max_rows)s


-- name: rate_limits
-- Returns the queues that have a rate limit.
-- bound: queue_meta, a small table
SELECT m.queue, m.rate_limit, m.rate_period_s FROM awa.queue_meta m WHERE m.rate_limit IS NOT NULL


-- name: ring
-- Returns the open ring slot, its age, and the size of each slot.
-- bound: the slots
SELECT g.current_slot, g.slots, g.opened_at,
       extract(epoch FROM clock_timestamp() - g.opened_at)::float8 AS opened_age_s,
       awa.slot_bytes() AS slot_bytes
  FROM awa.ring g


-- name: is_ring_late
-- Returns a row if the ring should have rotated minutes ago. The canonical storage never rotates.
SELECT g.opened_at FROM awa.ring g LEFT JOIN awa.ring_retention k ON true
 WHERE g.slots > 1
   -- Without a stored retention, no leader has ever tried to rotate.
   AND (k.keep_s IS NULL
        OR g.opened_at < now() - make_interval(secs => k.keep_s / 6) - interval '15 minutes')


-- name: queues_keeping_slots
-- Returns the queues that have the most old waiting jobs in slots with too many to copy.
-- bound: the waiting jobs; the caller sets a time limit
-- params: carry_limit
WITH waiting AS (
    SELECT j.slot, j.queue, count(*) AS jobs, sum(count(*)) OVER (PARTITION BY j.slot) AS in_slot,
           row_number() OVER (PARTITION BY j.slot ORDER BY count(*) DESC) AS place
      FROM awa.lane_backlog_of(NULL, NULL) j
     WHERE j.slot <> (SELECT g.current_slot FROM awa.ring g)
       AND j.ready_at < now() - make_interval(secs => (SELECT awa.retention_s('completed')))
     GROUP BY j.slot, j.queue
)
SELECT w.queue, sum(w.jobs)::bigint AS jobs, count(*) AS slots,
       sum((awa.slot_bytes())[w.slot + 1])::bigint AS bytes
  FROM waiting w WHERE w.in_slot > %(carry_limit)s AND w.place = 1
 GROUP BY w.queue ORDER BY w.queue


-- name: dead_runtimes
-- Returns the number of dead runtimes, with the one that was seen last. No row if there is none.
-- bound: the runtimes of the last day
SELECT count(*) OVER () AS processes, t.id, t.host, t.pid,
       coalesce(t.silent_since, t.heartbeat_at) AS last_seen_at
  FROM awa.runtimes t WHERE t.state = 'dead' AND t.ended_at > now() - interval '1 day'
 ORDER BY last_seen_at DESC LIMIT 1


-- name: runtime_counts
-- Returns the numbers of active and stale runtimes by role.
-- bound: the live runtimes, and the bound of awa.served_queues
-- params: stale_s (seconds without a heartbeat)
SELECT count(*) AS alive, count(*) FILTER (WHERE NOT t.fresh) AS stale,
       count(*) FILTER (WHERE t.fresh AND 'worker' = ANY (t.roles)) AS workers,
       count(*) FILTER (WHERE t.fresh AND 'maintenance' = ANY (t.roles)) AS maintenance,
       ARRAY(SELECT DISTINCT q.queue FROM awa.served_queues() q JOIN awa.runtimes r USING (id)
              WHERE r.state = 'alive' AND 'worker' = ANY (r.roles)
                AND r.heartbeat_at >= clock_timestamp() - make_interval(secs => %(stale_s)s))
                    AS served
  FROM (SELECT r.roles,
               r.heartbeat_at >= clock_timestamp() - make_interval(secs => %(stale_s)s) AS fresh
          FROM awa.runtimes r WHERE r.state = 'alive') t


-- name: runtime_trouble
-- Returns runtimes that can't run all their jobs or send no heartbeats, the latter first.
-- bound: the live runtimes; max_rows come back
-- params: stale_s (seconds without a heartbeat), max_rows
SELECT t.host, t.pid, t.lost_slots, t.lost_kinds, t.blocked_s, t.blocked_by,
       t.abandoned_threads, t.abandoned_by, t.is_retiring, t.replacement_waits,
       t.silent_s > %(stale_s)s AS stale, t.silent_s
  FROM (SELECT r.*, extract(epoch FROM clock_timestamp() - r.heartbeat_at)::float8 AS silent_s
          FROM awa.runtimes r WHERE r.state = 'alive') t
 WHERE t.lost_slots > 0 OR t.blocked_s > 0 OR t.silent_s > %(stale_s)s
    OR t.abandoned_threads > 0 OR t.replacement_waits IS NOT NULL
 ORDER BY stale DESC, t.lost_slots DESC, t.blocked_s DESC, t.silent_s DESC, t.id
 LIMIT %(max_rows)s


-- name: schema_drift
-- Returns objects of the schema that were dropped, changed or added since the last migration.
-- index: schema_objects primary key, the catalogs'
-- bound: 50 objects
SELECT coalesce(o.kind, p.kind) AS kind, coalesce(o.name, p.name) AS name,
       CASE WHEN p.name IS NULL THEN 'missing' WHEN o.name IS NULL THEN 'foreign'
           ELSE 'changed' END AS change
  FROM awa.schema_objects o
  FULL JOIN awa.present_objects() p ON p.kind = o.kind AND p.name = o.name
 WHERE p.name IS NULL OR o.name IS NULL OR (o.server = p.server AND o.digest <> p.digest)
 ORDER BY 1, 2
 LIMIT 50


-- name: server
-- Returns the server's version, time and encoding, and whether it is a standby or read-only.
SELECT current_setting('server_version') AS version, pg_is_in_recovery() AS in_recovery,
       current_setting('default_transaction_read_only')::boolean AS read_only,
       current_setting('server_encoding') AS encoding, clock_timestamp() AS now,
       current_setting('client_min_messages') = 'error' AS hides_warnings,
       current_setting('synchronous_standby_names') <> ''
           AND current_setting('synchronous_commit') NOT IN ('local', 'off')
           AND NOT EXISTS (SELECT FROM pg_stat_replication) AS lacks_standby
