-- name: begin_event_notice
-- Does what begin_notice does, for the events of trials and approvals that need a person.
-- index: batch_operation_events (at), event_notices primary key
-- params: age_max_s, retry_s
WITH started AS (
    INSERT INTO awa.event_notices AS n (event_id, operation_id, retry_at)
    SELECT e.id, o.id, now() + make_interval(secs => %(retry_s)s)
      FROM awa.batch_operation_events e JOIN awa.batch_operations o ON o.id = e.operation_id
      LEFT JOIN awa.event_notices k ON k.event_id = e.id
     WHERE e.at > now() - make_interval(secs => %(age_max_s)s)
       AND e.action IN ('approval_requested', 'approved', 'rejected', 'approval_expired',
                        'trial_failed', 'trial_stalled', 'failure_rate_rose')
       AND (k.event_id IS NULL OR k.retry_at <= now())
     ORDER BY e.at LIMIT 1
        ON CONFLICT (event_id) DO UPDATE
       SET attempts = n.attempts + 1,
           retry_at = now() + make_interval(secs => %(retry_s)s * 2 ^ n.attempts)
     WHERE n.retry_at <= now()
    RETURNING n.event_id, n.operation_id
)
SELECT o.*, awa.fleet_name() AS database, f.databases, f.left_out, b.event_id, e.action, e.actor,
       e.reason AS event_reason
  FROM started b JOIN awa.batch_operations o ON o.id = b.operation_id
  JOIN awa.batch_operation_events e ON e.id = b.event_id
  LEFT JOIN awa.fleet_operations f ON f.operation_id = o.id


-- name: begin_notice
-- Records an attempt to send the oldest notice that is due, and returns its operation. In a fleet,
-- it also returns the name of this database and the names of the other parts.
-- index: batch_operations (finalized_at), operation_notices primary key
-- params: age_max_s, retry_s (the wait after the first attempt; it doubles each time)
WITH started AS (
    INSERT INTO awa.operation_notices AS n (operation_id, retry_at)
    SELECT o.id, now() + make_interval(secs => %(retry_s)s)
      FROM awa.batch_operations o LEFT JOIN awa.operation_notices k ON k.operation_id = o.id
     WHERE o.finalized_at > now() - make_interval(secs => %(age_max_s)s)
       AND (k.operation_id IS NULL OR k.retry_at <= now())
     ORDER BY o.finalized_at LIMIT 1
        ON CONFLICT (operation_id) DO UPDATE
       SET attempts = n.attempts + 1,
           retry_at = now() + make_interval(secs => %(retry_s)s * 2 ^ n.attempts)
     WHERE n.retry_at <= now()
    RETURNING n.operation_id
)
SELECT o.*, awa.fleet_name() AS database, f.databases, f.left_out
  FROM started b JOIN awa.batch_operations o ON o.id = b.operation_id
  LEFT JOIN awa.fleet_operations f ON f.operation_id = o.id


-- name: end_event_notice
-- Records the result of an attempt to send the notice of an event.
-- params: id (of the event), error (null: it was delivered)
UPDATE awa.event_notices
   SET error = %(error)s::text, retry_at = CASE WHEN %(error)s::text IS NOT NULL THEN retry_at END
 WHERE event_id = %(id)s


-- name: end_notice
-- Records the result of an attempt to send a notice.
-- params: id (of the operation), error (null: it was delivered)
UPDATE awa.operation_notices
   SET error = %(error)s::text, retry_at = CASE WHEN %(error)s::text IS NOT NULL THEN retry_at END
 WHERE operation_id = %(id)s


-- name: failed_notice
-- Returns the newest operation of the last two hours whose notice could not be delivered.
-- index: batch_operations (finalized_at), operation_notices primary key
SELECT o.id, n.error, o.finalized_at AS at
  FROM awa.batch_operations o JOIN awa.operation_notices n ON n.operation_id = o.id
 WHERE o.finalized_at > now() - interval '2 hours' AND n.error IS NOT NULL
UNION ALL
SELECT n.operation_id, n.error, e.at
  FROM awa.batch_operation_events e JOIN awa.event_notices n ON n.event_id = e.id
 WHERE e.action IS NOT NULL AND e.at > now() - interval '2 hours' AND n.error IS NOT NULL
 ORDER BY at DESC LIMIT 1
