-- The claim of a queue with rules, or of a worker that takes only some kinds. Each function calls
-- the next one:
--
--   awa.claim_under_rules    runs the rounds. Between them, rules release jobs for the free slots.
--   awa.claim_round          visits the lanes.
--   awa.claim_from_lane      claims from one lane, and tries again if rules have taken its jobs.
--   awa.claimable_positions  reads ahead, so that the claim passes the jobs that it can't start.
--
-- Reading ahead only saves work. A held job never starts because awa.claim_lane applies the rules
-- to each job that it has locked. migrations/0057_claim_plans.sql describes the types.

-- Returns the rows of awa.claim.
-- moves: available -> running, and as the rules say
-- bound: the plan's max_jobs; the limits below, and those of awa.claimable_positions
CREATE OR REPLACE FUNCTION awa.claim_under_rules(p_plan awa.claim_plan)
RETURNS SETOF awa.claimed_job
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    release_rounds_max constant int := 10;
    sweeps_max constant int := 4;  -- for all lanes and rounds together
    limit_holds_jobs boolean := EXISTS (
        SELECT FROM awa.limits_holding(p_plan.queue) rule WHERE NOT rule.spec ? 'per');
    progress awa.claim_progress;
    released record;
    part awa.claim_part;
BEGIN
    progress.jobs := 0;
    progress.sweeps_left := sweeps_max;
    progress.has_more := false;
    progress.is_busy := false;

    -- 1. Round 0 claims from the queue's lanes. Each later round claims the jobs that rules
    -- released at the end of the round before.
    FOR round IN 0 .. release_rounds_max LOOP
        -- If a limit holds jobs, hold the next ones in one large step, which is cheaper.
        progress := awa.claim_round(p_plan, progress, p_sweeps_first => limit_holds_jobs);
        EXIT WHEN p_plan.max_jobs = 0 OR round = release_rounds_max
               OR (round > 0 AND progress.jobs = p_plan.max_jobs);
        -- Jobs that a limit lets through would pile up behind the flood, ahead of other new jobs.
        EXIT WHEN progress.is_reading AND limit_holds_jobs;
        released := awa.release_for_claim(p_plan, progress, round);
        progress.again_s := least(progress.again_s, released.again_s);
        EXIT WHEN released.lanes IS NULL;
        p_plan.lanes := released.lanes;
        p_plan.aged_lanes := 0;
        limit_holds_jobs := false;
    END LOOP;

    -- 2. Return the jobs.
    FOREACH part IN ARRAY coalesce(progress.parts, '{}') LOOP
        RETURN QUERY SELECT * FROM awa.claimed_jobs(
            part.lane_id, p_plan.queue, part.priority, part.claim_no, part.seqs, part.slot,
            p_plan.claimed_at, p_plan.claimed_at + p_plan.deadline);
    END LOOP;

    -- 3. If jobs may be left, tell the worker when to claim again.
    IF progress.has_expired AND (p_plan.note).kind = 'rate' THEN
        p_plan.note.run_at := p_plan.claimed_at;
    END IF;
    IF progress.jobs < p_plan.max_jobs OR (p_plan.note).kind IS NOT NULL THEN
        RETURN QUERY SELECT * FROM awa.claim_note(p_plan, progress.jobs, progress.has_more,
                                                  progress.again_s);
    END IF;
END $$;

-- Claims from each lane of the plan in turn, until the claim is full.
CREATE OR REPLACE FUNCTION awa.claim_round(
    p_plan awa.claim_plan, INOUT progress awa.claim_progress, p_sweeps_first boolean)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    aged_lanes int := p_plan.aged_lanes;
    lane awa.lanes;
    wanted int;
BEGIN
    FOREACH lane IN ARRAY p_plan.lanes LOOP
        wanted := CASE WHEN aged_lanes > 0 THEN p_plan.aged_share ELSE p_plan.max_jobs END
                  - progress.jobs;
        aged_lanes := aged_lanes - 1;
        CONTINUE WHEN wanted <= 0;
        progress := awa.claim_from_lane(p_plan, progress, lane, wanted, p_sweeps_first);
    END LOOP;
END $$;

-- Claims up to p_wanted jobs of one lane, and adds them to the progress.
-- bound: one try, and one more for each of progress.sweeps_left
CREATE OR REPLACE FUNCTION awa.claim_from_lane(
    p_plan awa.claim_plan, INOUT progress awa.claim_progress, p_lane awa.lanes, p_wanted int,
    p_sweeps_first boolean)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    must_sweep boolean := p_sweeps_first;
    seeks_flood boolean := false;
    claimable awa.claimable;
    taken record;
BEGIN
    LOOP
        -- 1. Find the positions that are worth trying.
        claimable := awa.claimable_positions(p_plan, p_lane, p_wanted, claimable.next_seq,
                                             seeks_flood, must_sweep);
        progress.is_reading := progress.is_reading OR claimable.is_unfinished;
        progress.again_s := least(progress.again_s, claimable.again_s);
        EXIT WHEN claimable.passes = 'other_kinds' AND isempty(claimable.among);

        -- 2. Lock jobs among them, apply the rules, and claim the jobs that remain.
        taken := awa.claim_lane(
            p_plan.runtime, p_lane.lane_id, p_wanted, p_plan.claimed_at,
            p_deadline_at => p_plan.claimed_at + p_plan.deadline, p_ruled => true,
            p_has_rate => p_plan.has_rate, p_may_bypass => p_plan.may_bypass,
            p_among => claimable.among, p_slot => p_plan.slot);
        IF taken.o_jobs > 0 THEN
            p_wanted := p_wanted - taken.o_jobs;
            progress.jobs := progress.jobs + taken.o_jobs;
            progress.has_expired := progress.has_expired OR taken.o_expired > 0;
            progress.parts := progress.parts || (p_lane.lane_id, p_lane.priority, taken.o_claim_no,
                                                 taken.o_seqs, taken.o_slot)::awa.claim_part;
        END IF;
        progress.is_busy := progress.is_busy OR taken.o_diverted IS NULL;
        progress.has_more := progress.has_more OR CASE
            WHEN claimable.passes = 'held' THEN NULL  -- as if other sessions had locked them
            WHEN claimable.passes = 'other_kinds' THEN false
            ELSE taken.o_more END;

        -- 3. Decide whether to try again.
        IF taken.o_diverted THEN
            -- A rule has removed jobs from this claim. Pass or sweep the next ones.
            progress.again_s := least(progress.again_s, 0);
            must_sweep := true;
            -- If the try got fewer jobs than are still wanted, a flood may follow.
            seeks_flood := taken.o_jobs < p_wanted;
        ELSE
            -- Read on if other sessions have locked some of the jobs that were found.
            EXIT WHEN claimable.next_seq IS NULL OR p_wanted = 0;
            seeks_flood := true;
        END IF;
        progress.sweeps_left := progress.sweeps_left - 1;
        EXIT WHEN progress.sweeps_left < 0;
    END LOOP;
END $$;

-- Returns among which positions of a lane a claim may take jobs.
-- moves: as the rules say
-- bound: one sweep, and the bounds of awa.pass_held and awa.positions_of_kinds
-- params:
--   p_wanted       how many jobs the claim needs
--   p_from         next_seq of this claim's previous call (null: read from the front)
--   p_seeks_flood  whether the claim has met held jobs, so that a new flood may follow
--   p_must_sweep   whether to apply the rules to the lane's front, unless it has a flood
CREATE OR REPLACE FUNCTION awa.claimable_positions(
    p_plan awa.claim_plan, p_lane awa.lanes, p_wanted int, p_from bigint, p_seeks_flood boolean,
    p_must_sweep boolean, OUT claimable awa.claimable)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    sweep_rows constant int := 250;
    own int8multirange;
BEGIN
    -- 1. Pass a flood of held jobs. Too few for a flood are swept out of the way.
    IF p_seeks_flood
       OR EXISTS (SELECT FROM awa.held_ranges held WHERE held.lane_id = p_lane.lane_id) THEN
        claimable := awa.pass_held(p_lane, coalesce(p_from, 0), p_wanted, p_seeks_flood);
    END IF;
    IF p_must_sweep AND claimable.passes IS NULL THEN
        PERFORM awa.sweep_lane(p_lane.lane_id, 1, sweep_rows);
    END IF;

    -- 2. Pass the jobs of other kinds. Around a flood, the worker takes them too and returns them,
    -- unless the lane has none of its own.
    IF p_plan.kinds IS NOT NULL THEN
        own := awa.positions_of_kinds(
            p_lane.lane_id, p_plan.kinds,
            coalesce((p_plan.read_to ->> p_lane.lane_id::text)::bigint, 0), p_wanted);
        IF isempty(own) OR (own IS NOT NULL AND claimable.passes IS NULL) THEN
            claimable.among := own;
            claimable.passes := 'other_kinds';
        END IF;
    END IF;
END $$;
