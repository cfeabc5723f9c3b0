-- name: wait_reasons
-- Returns what keeps each waiting job among these from starting.
-- index: deferred_jobs, queue_meta and rules primary keys; the indexes of awa.lane_waiting_by_id
--        and awa.match_rules
-- bound: the given jobs, times the enforced rules
-- params: ids
WITH waiting AS MATERIALIZED (
    SELECT w.id, w.queue, w.state, w.lane_id, w.lane_seq, NULL::uuid AS held_by,
           false AS lacks_permit
      FROM awa.lane_waiting_by_id w WHERE w.id = ANY (%(ids)s::bigint[])
    UNION ALL
    SELECT d.job_id, d.queue, d.state, NULL, NULL, d.held_by,
           d.state = 'available' AND d.held_by IS NULL AND d.concurrency_key IS NOT NULL
      FROM awa.deferred_jobs d
     WHERE d.job_id = ANY (%(ids)s::bigint[]) AND d.state <> 'waiting_external'
), unparked AS MATERIALIZED (
    -- A hold is in force before a worker or the leader has parked its jobs.
    SELECT w.lane_id,
           coalesce(range_agg(int8range(w.lane_seq, w.lane_seq, '[]'))
                    FILTER (WHERE w.lane_id IS NOT NULL), '{}') AS positions,
           array_agg(w.id) FILTER (WHERE w.lane_id IS NULL) AS deferred_ids
      FROM waiting w
     WHERE w.held_by IS NULL AND EXISTS (SELECT FROM awa.enforced_rules r WHERE r.action = 'hold')
     GROUP BY w.lane_id
), holds AS MATERIALIZED (
    SELECT h.id, (SELECT r.guards_up_to IS NOT NULL FROM awa.rules r WHERE r.id = h.rule_id)
                     AS is_operation
      FROM (SELECT w.id, w.held_by AS rule_id FROM waiting w WHERE w.held_by IS NOT NULL
            UNION ALL
            SELECT m.job_id, m.rule_id
              FROM unparked u, awa.match_rules(u.lane_id, u.positions, u.deferred_ids) m
             WHERE m.wins AND m.action = 'hold') h
)
SELECT w.id,
       w.id IN (SELECT h.id FROM holds h WHERE NOT h.is_operation) AS rule,
       w.id IN (SELECT h.id FROM holds h WHERE h.is_operation) AS operation,
       w.state = 'available'
           AND EXISTS (SELECT FROM awa.queue_meta q WHERE q.queue = w.queue AND q.paused)
           AS paused_queue,
       w.lacks_permit AS concurrency_key
  FROM waiting w
