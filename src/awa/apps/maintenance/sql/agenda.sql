-- Returns the seconds until bulk operations and each non-periodic maintenance task next have work
-- (null: nothing is known), and the periodic maintenance tasks that would find nothing now. This is
-- a function because planning its query takes much longer than running it.
-- index: deferred_jobs (run_at, job_id) and the indexes of parked jobs, callbacks (expires_at),
--        cron_jobs (next_fire_at), the partial indexes of active operations, workflow_inbox and
--        cron_ticks; workflow_chores (due_at); runtimes_unsettled; rules (ended_at), rules_unclosed
-- bound: the active operations up to one that is due, and the unsettled runtimes
-- params: stale_after_s (see awa.rescue), has_deadline (one passes before the next check),
--         keep_rules_s, undo_s (see awa.workflow_undo_s)
-- An ended runtime is examined until it is settled.
CREATE OR REPLACE FUNCTION awa.agenda(p_stale_after_s float8, p_has_deadline boolean,
                                      p_keep_rules_s float8, p_undo_s float8)
RETURNS TABLE (promotion float8, admission float8, workflows float8, "workflow-chores" float8,
               rules float8, "rule-retention" float8, cron float8, "callback-time-outs" float8,
               rescue float8, "batch-operations" float8, needless text[])
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
BEGIN RETURN QUERY
SELECT extract(epoch FROM (
           SELECT d.run_at FROM awa.deferred_jobs d WHERE d.state IN ('scheduled', 'retryable')
            ORDER BY d.run_at, d.job_id LIMIT 1) - k.now)::float8 AS promotion,
       (SELECT 0::float8 FROM awa.parked_jobs LIMIT 1) AS admission,
       (SELECT -1::float8 FROM awa.workflow_inbox i WHERE i.unread
         ORDER BY i.added_at LIMIT 1) AS workflows,
       CASE WHEN awa.workflow_undo_s() <> p_undo_s THEN -1::float8
            ELSE extract(epoch FROM (SELECT min(c.due_at) FROM awa.workflow_chores c)
                                    - k.now)::float8
       END AS "workflow-chores",
       CASE WHEN EXISTS (SELECT FROM awa.rules r WHERE r.ended_at IS NULL)
                 OR (SELECT d.held_by FROM awa.deferred_jobs d WHERE d.held_by IS NOT NULL
                      ORDER BY d.held_by LIMIT 1) IS NOT NULL THEN -1::float8 END AS rules,
       extract(epoch FROM least(
           (SELECT min(r.ended_at) FROM awa.rules r
             WHERE r.ended_at IS NOT NULL AND r.closed_at IS NULL),
           (SELECT min(r.ended_at) FROM awa.rules r) + make_interval(secs => p_keep_rules_s)
       ) - k.now)::float8 AS "rule-retention",
       extract(epoch FROM (
           SELECT min(c.due_at) FROM awa.cron_jobs c
            WHERE c.paused_at IS NULL AND c.retired_at IS NULL) - k.now)::float8 AS cron,
       extract(epoch FROM (
           SELECT min(c.expires_at) FROM awa.callbacks c
            WHERE c.resolved_at IS NULL) - k.now)::float8 AS "callback-time-outs",
       CASE WHEN p_has_deadline THEN 0
            ELSE (SELECT min(CASE WHEN r.state = 'alive'
                                  THEN extract(epoch FROM r.heartbeat_at - k.now)::float8
                                       + p_stale_after_s
                                  ELSE 0 END)
                    FROM awa.runtimes r WHERE r.state = 'alive' OR NOT r.settled) END AS rescue,
       (WITH due AS NOT MATERIALIZED (
            SELECT CASE WHEN o.state = 'cancelling' THEN 0
                        ELSE extract(epoch FROM greatest(o.wait_until, o.paced_until, o.not_before,
                                                         k.now) - k.now)::float8 END AS in_s
              FROM awa.batch_operations o
             WHERE o.state IN ('pending', 'scanning', 'running', 'cancelling')
               AND (o.state = 'cancelling' OR o.waits_for IS NULL)
               AND (o.state = 'cancelling' OR NOT EXISTS (SELECT FROM awa.batch_operation_holds h
                                                           WHERE h.released_at IS NULL)))
        SELECT coalesce((SELECT in_s FROM due WHERE in_s = 0 LIMIT 1), (SELECT min(in_s) FROM due))
       ) AS "batch-operations",
       array_remove(ARRAY[
           CASE WHEN NOT EXISTS (SELECT FROM awa.cron_ticks t WHERE t.state = 'queued')
                THEN 'cron-backfills' END,
           CASE WHEN NOT EXISTS (SELECT FROM awa.cron_ticks t WHERE t.check_at <= k.now)
                THEN 'cron-ticks' END,
           CASE WHEN NOT EXISTS (SELECT FROM awa.runtimes r
                                  WHERE r.state = 'alive' AND r.all_queues_slots IS NOT NULL)
                     AND NOT EXISTS (SELECT FROM awa.lane_kinds)
                THEN 'lane-kinds' END,
           CASE WHEN NOT EXISTS (SELECT FROM awa.cron_jobs)
                     AND NOT EXISTS (SELECT FROM awa.cron_declarations)
                THEN 'cron-retirement' END,
           CASE WHEN (SELECT true FROM awa.parked_jobs LIMIT 1) IS NULL
                THEN 'key-deadlocks' END], NULL) AS needless
  FROM (SELECT clock_timestamp() AS now OFFSET 0) k;
END $$;
