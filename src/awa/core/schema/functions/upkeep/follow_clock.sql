-- Corrects times that lie in the future because the clock of the database was set back. Otherwise
-- dead workers count as alive and retries wait until the clock has caught up.
-- index: deferred_jobs (run_at, job_id); runtimes and active operations are small
-- bound: the last 1,000 jobs that are due, of which those deferred in the future are corrected
-- params: the time (null: now). Returns how many rows were corrected.
CREATE OR REPLACE FUNCTION awa.follow_clock(p_now timestamptz DEFAULT NULL) RETURNS int
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    now_ constant timestamptz := coalesce(p_now, clock_timestamp());
    latest constant timestamptz := now_ + interval '1 minute';
    corrected int := 0;
    changed int;
BEGIN
    PERFORM awa.require_read_committed();
    UPDATE awa.runtimes r SET heartbeat_at = now_ WHERE r.state = 'alive'
        AND r.heartbeat_at > latest;
    GET DIAGNOSTICS corrected = ROW_COUNT;
    UPDATE awa.ring g SET opened_at = now_ WHERE g.opened_at > latest;
    GET DIAGNOSTICS changed = ROW_COUNT;
    corrected := corrected + changed;
    UPDATE awa.batch_operations o SET wait_until = NULL, paced_until = NULL, updated_at = now_
     WHERE o.state IN ('pending', 'scanning', 'running') AND o.updated_at > latest;
    GET DIAGNOSTICS changed = ROW_COUNT;
    corrected := corrected + changed;
    -- Retries and snoozed jobs wait for a time relative to the clock, other jobs for a fixed time.
    UPDATE awa.deferred_jobs d
       SET run_at = d.run_at - (d.deferred_at - now_), deferred_at = now_
      FROM (SELECT j.job_id FROM (SELECT k.job_id, k.state, k.attempt, k.deferred_at
                                    FROM awa.deferred_jobs k
                                   WHERE k.state IN ('scheduled', 'retryable') AND k.run_at > now_
                                     AND k.run_at < '9000-01-01Z'  -- see awa.awaits_turn
                                   ORDER BY k.run_at DESC, k.job_id DESC LIMIT 1000) j
             WHERE j.deferred_at > latest AND (j.state = 'retryable' OR j.attempt > 0)) j
     WHERE d.job_id = j.job_id AND d.deferred_at > latest
       AND d.state IN ('scheduled', 'retryable');
    GET DIAGNOSTICS changed = ROW_COUNT;
    RETURN corrected + changed;
END $$;
