-- Claims up to p_limit jobs of a queue for a runtime, in order of priority.
-- moves: available -> running
-- index: the indexes of awa.claim_lane
-- bound: p_limit jobs; lanes that other sessions have locked are skipped, after the wait of
--        awa.lock_any_lane
-- params: queue, limit, runtime (registered and alive), deadline_s (seconds per attempt, or null);
--         kinds (null: all; see awa.positions_of_kinds), read_to (by lane id, the position at
--         which to look for those kinds; without one, the front of the lane)
-- If the lanes have too few jobs, rules may release held jobs in the same call.
--
-- The last row may be a note without a job_id. Its `kind` tells the worker when to claim again:
--   null                     At once. Nothing was claimed, but the search stopped early.
--   locked                   Soon. Other sessions hold jobs, and won't notify when they let go.
--                            Or the search stopped early, after it had found some jobs.
--   busy, max_running, rate  After run_at - claimed_at, or if that is null, when a job ends. A
--                            queue limit has reduced this claim: see awa.limit_claim.
--   rule                     After run_at - claimed_at, when a rule may release jobs, or an
--                            operation may have changed the jobs that it holds.
CREATE OR REPLACE FUNCTION awa.claim_jobs(
    p_queue text, p_limit int, p_runtime uuid, p_deadline_s float8 DEFAULT NULL,
    p_kinds text[] DEFAULT NULL, p_read_to jsonb DEFAULT NULL)
RETURNS SETOF awa.claimed_job
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off
SET enable_hashjoin = off SET enable_mergejoin = off AS $$
DECLARE
    is_marked constant boolean := awa.mark_transaction(p_runtime);
    began constant timestamptz := clock_timestamp();
    plan awa.claim_plan;         -- see migrations/0057_claim_plans.sql

    -- The queue
    has_rules boolean;
    has_paused_release boolean;  -- any release, not necessarily the caller's
    is_paused boolean;
    is_limited boolean;

    -- The loop over its lanes
    lane awa.lanes;
    wanted int;
    taken record;
    claimed_count int;
    has_more boolean;            -- true, false or null, like o_more of awa.claim_lane
BEGIN
    -- 1. Read the queue's lanes and settings. The tables are locked first, so that
    -- awa.confirm_rule and awa.bypass_foreign_locks can wait for this claim.
    LOCK TABLE awa.rules, awa.bypassed_locks IN ROW SHARE MODE;
    SELECT ARRAY(SELECT l FROM awa.lanes l WHERE l.queue = p_queue AND NOT l.is_closed),
           EXISTS (SELECT FROM awa.active_rules WHERE queues IS NULL OR p_queue = ANY (queues)),
           EXISTS (SELECT FROM awa.releases WHERE paused_at IS NOT NULL),
           EXISTS (SELECT FROM awa.bypassed_locks),
           (SELECT ring.current_slot FROM awa.ring WHERE ring.sealed_txid IS NOT NULL),
           settings.paused,
           coalesce(settings.max_running, settings.rate_limit) IS NOT NULL,
           settings.rate_limit IS NOT NULL,
           -- Initial values, which saves an assignment for each
           p_queue, p_runtime, p_limit, began, make_interval(secs => p_deadline_s),
           0, false
      INTO plan.lanes,
           has_rules,
           has_paused_release,
           plan.may_bypass,
           plan.slot,
           is_paused,
           is_limited,
           plan.has_rate,
           plan.queue, plan.runtime, plan.max_jobs, plan.claimed_at, plan.deadline,
           claimed_count, has_more
      FROM (SELECT) single_row  -- a queue needn't have settings
      LEFT JOIN awa.queue_meta settings ON settings.queue = p_queue;

    -- 2. Handle pauses, limits, priorities, kinds and rules. The outer conditions repeat the inner
    -- ones, so that a plain queue evaluates few expressions before its job starts.
    IF is_paused OR has_paused_release OR is_limited OR cardinality(plan.lanes) > 1
       OR current_setting('transaction_isolation') <> 'read committed' THEN
        IF current_setting('transaction_isolation') <> 'read committed' THEN
            PERFORM awa.require_read_committed();
        END IF;
        IF is_paused OR (has_paused_release AND awa.is_paused_runtime(p_runtime)) THEN
            PERFORM awa.require_alive(p_runtime);
            RETURN;
        END IF;
        IF is_limited THEN
            plan := awa.limit_claim(plan);
        END IF;
        IF cardinality(plan.lanes) > 1 THEN
            plan := awa.order_lanes(plan);
        END IF;
    END IF;
    -- Claims of a limited queue meet at the queue's lock instead.
    IF NOT (is_limited OR plan.may_bypass OR awa.try_lane((plan.lanes[1]).lane_id)) THEN
        PERFORM awa.lock_any_lane(plan.lanes);
    END IF;
    IF has_rules OR p_kinds IS NOT NULL THEN
        IF p_kinds IS NOT NULL THEN
            plan.kinds := awa.kinds_to_search(plan, p_kinds, has_rules);
            plan.read_to := p_read_to;
        END IF;
        -- Rules that only observe don't change which jobs come next.
        IF has_rules OR plan.kinds IS NOT NULL THEN
            IF plan.kinds IS NOT NULL
               OR EXISTS (SELECT FROM awa.enforced_rules r
                           WHERE r.queues IS NULL OR p_queue = ANY (r.queues)) THEN
                RETURN QUERY SELECT * FROM awa.claim_under_rules(plan);
                -- That function has done phases 3 and 5, so skip them.
                plan.lanes := '{}';
                plan.note := NULL;
            END IF;
        END IF;
    END IF;

    -- 3. Claim from each lane in turn, until the limit is reached. This is awa.claim_round without
    -- rules, and without its calls, which would slow every plain claim.
    FOREACH lane IN ARRAY plan.lanes LOOP
        wanted := CASE WHEN plan.aged_lanes > 0 THEN plan.aged_share ELSE plan.max_jobs END
                  - claimed_count;
        plan.aged_lanes := plan.aged_lanes - 1;
        CONTINUE WHEN wanted <= 0;
        taken := awa.claim_lane(
            p_runtime, lane.lane_id, wanted, plan.claimed_at,
            p_deadline_at => plan.claimed_at + plan.deadline,
            p_ruled => false, p_has_rate => plan.has_rate, p_may_bypass => plan.may_bypass,
            p_slot => plan.slot);
        has_more := has_more OR taken.o_more;
        CONTINUE WHEN taken.o_jobs = 0;
        claimed_count := claimed_count + taken.o_jobs;
        -- Expired jobs don't count towards the rate, so the next claim needn't wait.
        IF taken.o_expired > 0 AND (plan.note).kind = 'rate' THEN
            plan.note.run_at := plan.claimed_at;
        END IF;
        RETURN QUERY SELECT * FROM awa.claimed_jobs(
            lane.lane_id, p_queue, lane.priority, taken.o_claim_no, taken.o_seqs, taken.o_slot,
            plan.claimed_at, plan.claimed_at + plan.deadline);
    END LOOP;

    -- 4. Check that the runtime is alive, in a new statement after this transaction has its ID. A
    -- rescue that sees the runtime as ended then knows that all its claims have lower transaction
    -- IDs, and can wait for them before its final search for open attempts.
    IF current_setting('awa.pause_points', true) <> '' THEN
        PERFORM awa.pause_point('claim.before_alive');
    END IF;
    PERFORM FROM awa.runtimes t WHERE t.id = p_runtime AND t.state = 'alive';
    IF NOT FOUND THEN
        PERFORM awa.require_alive(p_runtime);
    END IF;

    -- 5. If jobs may be left, tell the worker when to claim again.
    IF (plan.note).kind IS NOT NULL OR (claimed_count < plan.max_jobs AND has_more IS NOT FALSE) THEN
        RETURN QUERY SELECT * FROM awa.claim_note(plan, claimed_count, has_more, p_again_s => NULL);
    END IF;
END $$;

-- The documented name of awa.claim_jobs. PL/pgSQL keeps the plan of the call.
CREATE OR REPLACE FUNCTION awa.claim(
    p_queue text, p_limit int, p_runtime uuid, p_deadline_s float8 DEFAULT NULL,
    p_kinds text[] DEFAULT NULL, p_read_to jsonb DEFAULT NULL)
RETURNS SETOF awa.claimed_job
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    RETURN QUERY SELECT * FROM awa.claim_jobs($1, $2, $3, $4, $5, $6);
END $$;

-- Locks the first free lane. If all are locked, it waits a moment for the first, because the claim
-- that has them is usually about to commit.
-- bound: the lanes, and one wait of lock_timeout
-- So a claim never waits while it has one of the queue's lanes, or could take one. The timeout is
-- caught, and doesn't reach the server's log.
CREATE OR REPLACE FUNCTION awa.lock_any_lane(p_lanes awa.lanes[]) RETURNS void
LANGUAGE plpgsql VOLATILE SET lock_timeout = '10ms' AS $$
DECLARE
    candidate awa.lanes;
BEGIN
    FOREACH candidate IN ARRAY p_lanes LOOP
        IF awa.try_lane(candidate.lane_id) THEN
            RETURN;
        END IF;
    END LOOP;
    PERFORM pg_advisory_xact_lock(awa.lane_lock(), (p_lanes[1]).lane_id);
    RETURN;  -- a timeout at the moment of the grant is raised here, inside the block
EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
    RETURN;  -- awa.claim_lane reports the lanes as locked
END $$;

-- Returns the last row of awa.claim, which tells the worker when to claim again, or no row.
-- params: the plan; the number of claimed jobs; o_more of awa.claim_lane; the seconds until rules
--         may release jobs
CREATE OR REPLACE FUNCTION awa.claim_note(
    p_plan awa.claim_plan, p_claimed int, p_has_more boolean, p_again_s float8)
RETURNS SETOF awa.claimed_job
LANGUAGE plpgsql STABLE AS $$
DECLARE
    note awa.claimed_job := p_plan.note;
BEGIN
    IF p_claimed >= p_plan.max_jobs THEN
        RETURN NEXT note;
    ELSIF p_again_s IS NOT NULL THEN
        note.kind := 'rule';
        note.claimed_at := p_plan.claimed_at;
        note.run_at := p_plan.claimed_at + make_interval(
            secs => CASE WHEN p_has_more THEN 0 ELSE p_again_s END);
        RETURN NEXT note;
    ELSIF p_has_more IS NULL OR (p_has_more AND p_claimed > 0) THEN
        note.kind := 'locked';
        RETURN NEXT note;
    ELSIF p_has_more THEN
        RETURN NEXT NULL::awa.claimed_job;
    END IF;
END $$;

-- Returns the jobs at the claimed positions of a lane. It is inlined.
-- index: ready_entries (lane_id, lane_seq)
-- If the slot is known, only its partition is opened.
CREATE OR REPLACE FUNCTION awa.claimed_jobs(
    p_lane int, p_queue text, p_priority smallint, p_claim_no bigint, p_seqs int8multirange,
    p_slot smallint, p_claimed_at timestamptz, p_deadline_at timestamptz)
RETURNS SETOF awa.claimed_job
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT r.job_id, p_lane, p_claim_no, r.lane_seq, p_queue, p_priority, r.kind, r.args,
           (r.attempt + 1)::smallint, r.max_attempts, r.tags, r.metadata, r.errors,
           coalesce(r.run_at, r.created_at), r.created_at, r.ready_at, p_claimed_at, p_deadline_at
      FROM (SELECT unnest(p_seqs) AS seqs) g
     CROSS JOIN LATERAL (
           SELECT e.* FROM awa.ready_entries e
            WHERE e.lane_id = p_lane AND e.lane_seq >= lower(g.seqs) AND e.lane_seq < upper(g.seqs)
              AND e.slot BETWEEN coalesce(p_slot, 0) AND coalesce(p_slot, 32767)
            ORDER BY e.lane_seq OFFSET 0) r;
END;

-- Puts the lanes of a plan into the order of its claim.
-- Lanes raised by ageing get a fifth of each claim first, so that nothing can starve them. Those
-- that were raised equally far take turns. The rest of the claim ignores ageing.
-- Within a priority, resume lanes come first.
CREATE OR REPLACE FUNCTION awa.order_lanes(INOUT plan awa.claim_plan)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    lanes constant awa.lanes[] := plan.lanes;
    has_resume_lane boolean;
BEGIN
    -- A claim of fewer than five jobs gives one job to aged lanes, at random, so that they still
    -- get a fifth on average.
    plan.aged_share := CASE WHEN random() * 5 < plan.max_jobs THEN greatest(1, plan.max_jobs / 5)
                            ELSE 0 END;
    -- An aged lane is listed twice: at the front, and at its own priority.
    SELECT array_agg(l ORDER BY aged.first DESC,
                     CASE WHEN aged.first THEN l.effective_priority ELSE l.priority END,
                     l.copy <> awa.resume_copy(), random()),
           count(*) FILTER (WHERE aged.first),
           bool_or(l.copy = awa.resume_copy())
      INTO plan.lanes, plan.aged_lanes, has_resume_lane
      FROM unnest(lanes) l CROSS JOIN (VALUES (true), (false)) aged(first)
     WHERE NOT aged.first OR (l.effective_priority < l.priority AND plan.aged_share > 0);
    IF has_resume_lane THEN
        PERFORM awa.close_empty_resume_lanes(lanes);
    END IF;
END $$;

-- Raises an error unless the runtime is registered and alive.
CREATE OR REPLACE FUNCTION awa.require_alive(p_runtime uuid) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM awa.runtimes t WHERE t.id = p_runtime AND t.state = 'alive') THEN
        RAISE EXCEPTION 'runtime % is not registered or was declared dead', p_runtime
            USING ERRCODE = 'AW001', HINT = 'Register it again under a new id.';
    END IF;
END $$;

-- Returns whether the release of a runtime is paused.
-- index: runtimes and releases primary keys
CREATE OR REPLACE FUNCTION awa.is_paused_runtime(p_runtime uuid) RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    RETURN EXISTS (SELECT FROM awa.runtimes t JOIN awa.releases p ON p.release = t.release
                    WHERE t.id = p_runtime AND p.paused_at IS NOT NULL);
END $$;
