-- The loop of awa.claim for a queue with rules. They take their jobs out of each lane's claim, and
-- release held jobs for the slots that are left. Returns the rows of awa.claim.
-- moves: available -> running, and as the rules say
-- bound: p_limit jobs; 4 sweeps of 250 jobs, 10 releases, and the bound of awa.pass_held
-- params: as awa.claim and awa.claim_lane; the result of awa.order_lanes; the note of a queue limit
DROP FUNCTION IF EXISTS awa.claim_under_rules(
    text, int, uuid, timestamptz, float8, boolean, boolean, awa.lanes[], int, int, awa.claimed_job);
CREATE OR REPLACE FUNCTION awa.claim_under_rules(
    p_queue text, p_limit int, p_runtime uuid, p_claimed_at timestamptz, p_deadline_s float8,
    p_has_rate boolean, p_may_bypass boolean, p_lanes awa.lanes[], p_aged_lanes int,
    p_aged_share int, p_note awa.claimed_job, p_kinds text[], p_read_to jsonb)
RETURNS SETOF awa.claimed_job
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    deadline constant timestamptz := p_claimed_at + make_interval(secs => p_deadline_s);
    has_held boolean := EXISTS (
        SELECT FROM awa.limits_holding(p_queue) rule WHERE NOT rule.spec ? 'per');
    claimed_count int := 0;
    has_more boolean := false;
    sweeps_left int := 4;
    must_sweep boolean;
    is_busy boolean := false;  -- another session has one of the lanes
    lane awa.lanes;
    lane_limit int;
    again_s float8;
    lane_again_s float8;
    lane_claim record;
    released record;
    own int8multirange;  -- the lane's next jobs of p_kinds; null if the claim takes all kinds

    -- The lane's held ranges: see held_ranges.sql
    has_ranges boolean;
    is_search boolean;     -- whether to look for a new flood
    among int8multirange;  -- the positions to claim from; null if there is no flood
    read_to bigint;
    flood record;
    is_reading boolean := false;  -- in any lane
BEGIN
    -- Round 0 claims from the queue's lanes. Each later round claims the jobs that rules released
    -- at the end of the round before.
    FOR round IN 0 .. 10 LOOP
        FOREACH lane IN ARRAY p_lanes LOOP
            lane_limit := CASE WHEN p_aged_lanes > 0 THEN p_aged_share ELSE p_limit END
                          - claimed_count;
            p_aged_lanes := p_aged_lanes - 1;
            CONTINUE WHEN lane_limit <= 0;
            has_ranges := EXISTS (SELECT FROM awa.held_ranges held
                                   WHERE held.lane_id = lane.lane_id);
            -- A limit is holding jobs, so hold the next ones in one large step, which is cheaper.
            must_sweep := has_held;
            is_search := false;
            among := NULL;
            read_to := NULL;
            LOOP
                IF has_ranges OR is_search THEN
                    flood := awa.pass_held(lane, coalesce(read_to, 0), lane_limit, is_search);
                    among := flood.among;
                    read_to := flood.next_seq;
                    has_ranges := among IS NOT NULL;
                    is_reading := is_reading OR flood.is_unfinished;
                    lane_again_s := least(lane_again_s, flood.again_s);
                END IF;
                IF must_sweep AND NOT has_ranges THEN
                    PERFORM awa.sweep_lane(lane.lane_id, 1, 250);
                END IF;
                IF p_kinds IS NOT NULL THEN
                    own := awa.positions_of_kinds(
                        lane.lane_id, p_kinds,
                        coalesce((p_read_to ->> lane.lane_id::text)::bigint, 0), lane_limit);
                    EXIT WHEN isempty(own);
                END IF;
                lane_claim := awa.claim_lane(
                    p_runtime, lane.lane_id, lane_limit, p_claimed_at, deadline,
                    p_ruled => true, p_has_rate => p_has_rate, p_may_bypass => p_may_bypass,
                    p_among => coalesce(among, own));
                -- Jobs in held ranges count as locked, and those of other kinds don't count.
                has_more := has_more OR CASE WHEN NOT has_ranges
                                             THEN own IS NULL AND lane_claim.o_more END;
                claimed_count := claimed_count + lane_claim.o_jobs;
                lane_limit := lane_limit - lane_claim.o_jobs;
                IF lane_claim.o_jobs > 0 THEN
                    IF lane_claim.o_expired > 0 AND p_note.kind = 'rate' THEN
                        p_note.run_at := p_claimed_at;
                    END IF;
                    RETURN QUERY SELECT * FROM awa.claimed_jobs(
                        lane.lane_id, p_queue, lane.priority, lane_claim.o_claim_no,
                        lane_claim.o_seqs, lane_claim.o_slot, p_claimed_at, deadline);
                END IF;
                is_busy := is_busy OR lane_claim.o_diverted IS NULL;
                IF lane_claim.o_diverted THEN
                    -- A rule removed jobs from this claim. Pass or sweep the next ones, and claim
                    -- again.
                    lane_again_s := 0;
                    must_sweep := true;
                    is_search := lane_claim.o_jobs < lane_limit;
                ELSE
                    -- Read on if other sessions have locked some of the jobs that were found.
                    EXIT WHEN read_to IS NULL OR lane_limit = 0;
                    is_search := true;
                END IF;
                sweeps_left := sweeps_left - 1;
                EXIT WHEN sweeps_left < 0;
            END LOOP;
            again_s := least(again_s, lane_again_s);
        END LOOP;
        EXIT WHEN p_limit = 0 OR round = 10 OR (round > 0 AND claimed_count = p_limit);
        -- Jobs that a limit lets through would pile up behind the flood, ahead of other new jobs.
        EXIT WHEN is_reading AND has_held;
        released := awa.release_for_claim(
            p_queue, p_limit,
            CASE WHEN claimed_count = p_limit OR (NOT is_busy AND has_more IS NOT TRUE)
                 THEN p_limit - claimed_count END,
            p_claimed_at, has_more IS FALSE AND sweeps_left >= 0, round, p_kinds);
        again_s := least(again_s, released.again_s);
        EXIT WHEN released.lanes IS NULL;
        p_lanes := released.lanes;
        has_held := false;
        p_aged_lanes := 0;
    END LOOP;
    IF claimed_count < p_limit OR p_note.kind IS NOT NULL THEN
        RETURN QUERY SELECT * FROM awa.claim_note(p_note, p_limit, claimed_count, has_more, again_s,
                                                  p_claimed_at);
    END IF;
END $$;
