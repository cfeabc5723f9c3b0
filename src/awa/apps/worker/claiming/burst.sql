-- name: has_work
-- Returns whether a job of these queues is due, or is running under this runtime's supervisor.
-- index: the indexes of awa.lane_waiting and awa.open_attempts; deferred_jobs (run_at, job_id)
-- bound: the first such job; the due jobs of other queues
-- params: queues, runtime, maintains (whether the supervisor runs maintenance)
-- One snapshot, because jobs move between these places. Jobs that only the leader can start count
-- if there is a leader. That includes the jobs of a process that has crashed.
-- A runtime that serves all queues searches their lanes by itself.
WITH served AS (
    SELECT q.queue FROM unnest(%(queues)s::text[]) q(queue)
     WHERE NOT EXISTS (SELECT FROM awa.queue_meta m WHERE m.queue = q.queue AND m.paused)
       AND NOT awa.is_paused_runtime(%(runtime)s)
), own_kinds AS (
    SELECT unnest(t.kinds) AS kind FROM awa.runtimes t
     WHERE t.id = %(runtime)s AND t.all_queues_slots IS NOT NULL
       AND NOT awa.is_paused_runtime(%(runtime)s)
), paused AS (
    SELECT m.queue FROM awa.queue_meta m WHERE m.paused
), leader AS (
    SELECT %(maintains)s OR EXISTS (SELECT FROM awa.leases l WHERE l.name = 'maintenance'
                                       AND l.expires_at > now()) AS runs
)
SELECT EXISTS (SELECT FROM awa.lane_waiting w WHERE w.queue = ANY (ARRAY(TABLE served)))
    OR EXISTS (SELECT FROM served s, awa.limits_holding(s.queue))
    OR EXISTS (SELECT FROM awa.runtimes t, awa.open_attempts(t.id, t.open_since - interval '1 s')
                WHERE (t.host, t.supervisor_pid) = (own.host, own.supervisor_pid)
                  AND NOT t.settled AND leader.runs)
    OR EXISTS (SELECT FROM awa.owed_follow_ups o WHERE o.kind = ANY (own.on_failed))
    OR leader.runs AND (
           EXISTS (SELECT FROM awa.deferred_jobs d
                    WHERE d.run_at <= now() AND d.state IN ('scheduled', 'retryable')
                      AND (d.queue IN (TABLE served)
                           OR d.kind IN (TABLE own_kinds) AND d.queue NOT IN (TABLE paused)
                              AND awa.would_claim(own, d.queue, d.kind)))
        OR EXISTS (SELECT FROM awa.cron_jobs c WHERE c.due_at <= now()
                      AND c.paused_at IS NULL AND c.retired_at IS NULL)
        OR EXISTS (SELECT FROM awa.workflow_inbox i JOIN awa.deferred_jobs d
                       ON d.job_id = i.workflow_id
                    WHERE i.unread
                      AND (d.queue IN (TABLE served)
                           OR d.kind IN (TABLE own_kinds) AND d.queue NOT IN (TABLE paused)
                              AND awa.would_claim(own, d.queue, d.kind))))
  FROM awa.runtimes own, leader WHERE own.id = %(runtime)s
