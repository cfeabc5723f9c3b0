-- name: agenda
-- Returns when the leader's maintenance tasks have work.
-- bound: the bound of awa.agenda and awa.deadline_passed
-- params: stale_after_s and undo_s (see awa.agenda), check_s (seconds until the next check)
SELECT * FROM awa.agenda(
    %(stale_after_s)s, awa.deadline_passed(clock_timestamp() + make_interval(secs => %(check_s)s)),
    awa.deletion_age_s('batch_op'), %(undo_s)s)


-- name: close_barrier
-- Locks the barrier of a lease for a new leader, if that leader is alive and the old leader isn't
-- running a maintenance task.
-- params: name, holder (the new leader), idle_ms (after which a frozen candidate loses the lock)
-- The lock belongs to the transaction, so it works behind a pooler.
SELECT awa.lock_gate(awa.maintenance_lock(), hashtext(%(name)s), 'try')
   AND NOT EXISTS (SELECT FROM awa.runtimes r WHERE r.id = %(holder)s::uuid
                      AND r.state <> 'alive') AS closed,
       set_config('idle_in_transaction_session_timeout', %(idle_ms)s::text, true)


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
UPDATE awa.runtimes r SET heartbeat_at = now() - make_interval(secs => %(age_s)s),
                          silent_since = coalesce(r.silent_since, r.heartbeat_at)
 WHERE r.id IN (SELECT s.id FROM awa.runtimes s
                 WHERE s.state = 'alive'
                   AND s.heartbeat_at < now() - make_interval(secs => %(age_s)s)
                   FOR UPDATE SKIP LOCKED)


-- name: extend_interrupted_heartbeats
-- Gives the full timeout to runtimes that have been silent since a restart or failover, unless
-- another leader has been elected since.
-- bound: the runtimes that count as alive
-- params: name (of the lease)
UPDATE awa.runtimes r SET heartbeat_at = now(),
                          silent_since = coalesce(r.silent_since, r.heartbeat_at)
 WHERE r.id IN (SELECT silent.id
                  FROM awa.server_interrupted_at() interrupted_at
                  JOIN awa.leases lease ON lease.acquired_at <= interrupted_at
                  JOIN awa.runtimes silent ON silent.heartbeat_at <= interrupted_at
                 WHERE lease.name = %(name)s AND silent.state = 'alive'
                   FOR UPDATE OF silent SKIP LOCKED)
