-- How jobs that a rule admits get to a worker. They enter the *turn lane* of their queue and
-- priority, so that they don't wait behind a backlog which the sweep hasn't reached yet.

-- Returns the turn lane, and creates it if necessary. If another transaction is doing so, it
-- returns the ordinary lane, because a claim never waits.
CREATE OR REPLACE FUNCTION awa.turn_lane(p_queue text, p_priority int) RETURNS int
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    lane int := (SELECT queue_lane.lane_id FROM awa.lanes queue_lane
                  WHERE (queue_lane.queue, queue_lane.priority, queue_lane.enqueue_shard,
                         queue_lane.copy)
                        = (p_queue, p_priority, 0, awa.turn_copy()));
    ordinary int;
BEGIN
    IF lane IS NOT NULL THEN RETURN lane; END IF;
    ordinary := awa.lane_for(p_queue, p_priority, 0);  -- or producers would find the turn lane
    IF pg_try_advisory_xact_lock(awa.turn_lane_lock(), hashtext(p_queue)) THEN
        INSERT INTO awa.lanes (queue, priority, enqueue_shard, copy, effective_priority)
        VALUES (p_queue, p_priority, 0, awa.turn_copy(), p_priority)
        ON CONFLICT DO NOTHING RETURNING lane_id INTO lane;
    END IF;
    RETURN coalesce(lane, ordinary);
END $$;

-- Releases deferred jobs, locked by the caller, and records that a rule has let them through.
-- moves: available (held) | scheduled | retryable -> available
-- index: deferred_jobs and rule_jobs primary keys, the indexes of awa.release_jobs
-- bound: the given rows
-- params: the rule; job ids; whether they go to the turn lane
CREATE OR REPLACE FUNCTION awa.admit_jobs(p_rule uuid, p_ids bigint[], p_ahead boolean) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    INSERT INTO awa.rule_jobs (rule_id, job_id, outcome, attempt, held_from, run_at)
    SELECT p_rule, deferred.job_id, 'let_through', deferred.attempt, '{}', deferred.run_at
      FROM awa.deferred_jobs deferred
     WHERE deferred.job_id = ANY (p_ids)
    ON CONFLICT (rule_id, job_id) DO UPDATE
       SET outcome = excluded.outcome, at = excluded.at, run_at = excluded.run_at;
    PERFORM awa.release_jobs(p_ids, p_ahead);
END $$;

-- Releases held jobs for a claim that has gone through its lanes. Returns the turn lanes from which
-- it should claim now (null: none), and the seconds until another claim is worthwhile.
CREATE OR REPLACE FUNCTION awa.release_for_claim(
    p_plan awa.claim_plan, p_progress awa.claim_progress, p_round int,
    OUT lanes awa.lanes[], OUT again_s float8)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    retry_s constant float8 := 0.005;
    locked_s constant float8 := 0.1;
    -- The claim's free slots, or null if other jobs may be waiting for them
    room constant int := CASE WHEN p_progress.jobs = p_plan.max_jobs
                                OR (NOT p_progress.is_busy AND p_progress.has_more IS NOT TRUE)
                              THEN p_plan.max_jobs - p_progress.jobs END;
    -- Whether no waiting job is left in the lanes
    is_clear constant boolean := p_progress.has_more IS FALSE AND p_progress.sweeps_left >= 0;
    has_released boolean := false;
    rule uuid;
BEGIN
    IF p_round = 0 THEN
        again_s := awa.let_through(p_plan.queue, p_plan.max_jobs, p_plan.kinds);
        has_released := again_s = 0 AND room > 0;
        -- Other sessions have locked jobs of the lanes, and won't notify when they let go.
        IF room IS NULL OR NOT is_clear THEN
            again_s := CASE WHEN again_s > locked_s THEN locked_s ELSE again_s END;
        END IF;
    END IF;
    FOR rule IN SELECT active.id FROM awa.active_rules active
                 WHERE CASE WHEN active.action = 'fair' AND NOT awa.observes(active.spec)
                            THEN awa.is_holding(active.id, NULL, p_plan.queue) END
                 ORDER BY random() LOOP
        EXIT WHEN has_released;
        IF room > 0 THEN
            has_released := awa.give_turns(rule, p_plan.queue, room, p_plan.claimed_at, is_clear);
        ELSIF room = 0 AND p_round = 0 THEN
            PERFORM awa.feed_starved(rule, p_plan.queue);
        END IF;
        IF NOT has_released THEN again_s := least(again_s, retry_s); END IF;
    END LOOP;
    IF has_released THEN
        again_s := 0;
        lanes := ARRAY(SELECT lane FROM awa.lanes lane
                        WHERE lane.queue = p_plan.queue AND lane.copy = awa.turn_copy()
                        ORDER BY lane.priority);
    END IF;
END $$;
