-- name: agenda
-- Returns the seconds until batch operations and each non-periodic duty next have work (null:
-- nothing is known).
-- index: deferred_jobs (run_at, job_id) and those of parked jobs, callbacks (expires_at), cron_jobs
--        (next_fire_at), the partial indexes of active operations and workflow_inbox;
--        workflow_chores (due_at); runtimes is small
-- bound: the active operations, the runtimes, and those of awa.deadline_passed
-- params: stale_after_s (see awa.rescue), check_s (seconds until the next check), keep_rules_s,
--         undo_s (see awa.workflow_undo_s)
-- An ended runtime is examined until it is settled.
SELECT extract(epoch FROM (
           SELECT d.run_at FROM awa.deferred_jobs d WHERE d.state IN ('scheduled', 'retryable')
            ORDER BY d.run_at, d.job_id LIMIT 1) - k.now)::float8 AS promotion,
       (SELECT 0::float8 FROM awa.parked_jobs LIMIT 1) AS admission,
       (SELECT -1::float8 FROM awa.workflow_inbox i WHERE i.unread
         ORDER BY i.added_at LIMIT 1) AS workflows,
       CASE WHEN awa.workflow_undo_s() <> %(undo_s)s THEN -1::float8
            ELSE extract(epoch FROM (SELECT min(c.due_at) FROM awa.workflow_chores c)
                                    - k.now)::float8
       END AS "workflow-chores",
       CASE WHEN EXISTS (SELECT FROM awa.rules r WHERE r.ended_at IS NULL)
                 OR (SELECT d.held_by FROM awa.deferred_jobs d WHERE d.held_by IS NOT NULL
                      ORDER BY d.held_by LIMIT 1) IS NOT NULL THEN -1::float8 END AS rules,
       (SELECT extract(epoch FROM min(r.ended_at + CASE WHEN r.closed_at IS NULL THEN '0 s' ELSE
                   make_interval(secs => %(keep_rules_s)s) END) - k.now)::float8
          FROM awa.rules r WHERE r.ended_at IS NOT NULL) AS "rule-retention",
       extract(epoch FROM (
           SELECT min(c.due_at) FROM awa.cron_jobs c
            WHERE c.paused_at IS NULL AND c.retired_at IS NULL) - k.now)::float8 AS cron,
       extract(epoch FROM (
           SELECT min(c.expires_at) FROM awa.callbacks c
            WHERE c.resolved_at IS NULL) - k.now)::float8 AS "callback-time-outs",
       CASE WHEN awa.deadline_passed(k.now + make_interval(secs => %(check_s)s)) THEN 0
            ELSE (SELECT min(CASE WHEN r.state = 'alive'
                                  THEN extract(epoch FROM r.heartbeat_at - k.now)::float8
                                       + %(stale_after_s)s
                                  ELSE 0 END)
                    FROM awa.runtimes r WHERE r.state = 'alive' OR NOT r.settled) END AS rescue,
       (SELECT min(CASE WHEN o.state = 'cancelling' THEN 0
                        ELSE extract(epoch FROM greatest(o.wait_until, o.paced_until, o.not_before,
                                                         k.now) - k.now)::float8 END)
          FROM awa.batch_operations o
         WHERE o.state IN ('pending', 'scanning', 'running', 'cancelling')
           AND (o.state = 'cancelling' OR o.waits_for IS NULL)
           AND (o.state = 'cancelling' OR NOT EXISTS (SELECT FROM awa.batch_operation_holds h
                                                       WHERE h.released_at IS NULL))
       ) AS "batch-operations"
  FROM (SELECT clock_timestamp() AS now OFFSET 0) k


-- name: close_barrier
-- Locks the barrier of a lease for a new leader, if no duty of the old one is running and the new
-- one is alive.
-- params: name, holder (the new leader)
-- The lock belongs to the transaction, so it works behind a pooler.
SELECT awa.lock_gate(awa.maintenance_lock(), hashtext(%(name)s), 'try')
   AND NOT EXISTS (SELECT FROM awa.runtimes r WHERE r.id = %(holder)s::uuid
                      AND r.state <> 'alive') AS closed


-- name: lease_left
-- Returns the holder of a lease and the remaining time.
-- params: name
-- A released lease ended at -infinity, and PostgreSQL 15 can't subtract that. If a lease ends later
-- than a new one would, the clock has been set back.
SELECT holder, fence, expires_at = '-infinity' AS is_released,
       CASE WHEN expires_at > clock_timestamp()
                 AND expires_at < clock_timestamp() + interval '15 minutes'
           THEN extract(epoch FROM expires_at - clock_timestamp())::float8 ELSE 0 END AS left_s
  FROM awa.leases
 WHERE name = %(name)s


-- name: renew_lease
-- Extends a lease. No row if another runtime has or had it, or the runtime was declared dead.
-- index: leases and runtimes primary keys
-- params: name, holder, fence, ttl_s
-- Not awa.take_lease, which would also take another runtime's expired lease, bypassing the barrier.
-- Returns whether foreign locks need attention, which saves an idle leader a statement.
UPDATE awa.leases
   SET expires_at = clock_timestamp() + make_interval(secs => %(ttl_s)s)
 WHERE name = %(name)s AND holder = %(holder)s::uuid AND fence = %(fence)s
   AND NOT EXISTS (SELECT FROM awa.runtimes r WHERE r.id = holder AND r.state <> 'alive')
RETURNING EXISTS (SELECT FROM awa.bypassed_locks) OR EXISTS (SELECT FROM awa.foreign_locks())


-- name: extend_heartbeats
-- Gives runtimes with old heartbeats time to reconnect.
-- bound: the runtimes that count as alive
-- params: age_s (the greatest age that a heartbeat has afterwards)
UPDATE awa.runtimes r SET heartbeat_at = now() - make_interval(secs => %(age_s)s)
 WHERE r.id IN (SELECT s.id FROM awa.runtimes s
                 WHERE s.state = 'alive'
                   AND s.heartbeat_at < now() - make_interval(secs => %(age_s)s)
                   FOR UPDATE SKIP LOCKED)
