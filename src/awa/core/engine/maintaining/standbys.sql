-- name: standby_snapshot
-- Returns the oldest transaction that the snapshots of standbys still need, or null.
-- bound: the sessions and the replication slots
-- params: of_ring (return null if the storage has no ring)
-- A standby reports it through hot_standby_feedback: in its replication slot, or else in its
-- session, which has no database.
SELECT k.oldest::text
  FROM (SELECT s.xmin FROM pg_replication_slots s WHERE s.active AND s.slot_type = 'physical'
        UNION ALL
        SELECT a.backend_xmin FROM pg_stat_activity a
         WHERE a.datid IS NULL AND a.usesysid IS NOT NULL) k(oldest)
 WHERE k.oldest IS NOT NULL AND (NOT %(of_ring)s OR (SELECT g.slots > 1 FROM awa.ring g))
 ORDER BY age(k.oldest) DESC LIMIT 1


-- name: record_standby_wait
-- Records that a maintenance task has waited for a standby for this long.
-- params: duty, waited_s
INSERT INTO awa.standby_waits (duty, since, checked_at)
VALUES (%(duty)s, now() - make_interval(secs => %(waited_s)s), now())
    ON CONFLICT (duty) DO UPDATE SET since = excluded.since, checked_at = excluded.checked_at


-- name: end_standby_wait
-- Records that a maintenance task no longer waits for a standby.
-- params: duty
DELETE FROM awa.standby_waits w WHERE w.duty = %(duty)s


-- name: standby_wait
-- Returns the seconds since the first maintenance task began to wait for a standby, or null.
-- bound: two rows
-- params: fresh_s (older records are from a former leader)
SELECT extract(epoch FROM now() - min(w.since))::float8 AS waited_s
  FROM awa.standby_waits w WHERE w.checked_at > now() - make_interval(secs => %(fresh_s)s)
