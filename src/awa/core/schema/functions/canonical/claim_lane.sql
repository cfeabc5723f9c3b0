-- Claims up to p_limit jobs of one lane by updating the rows that nobody else has locked, in order.
-- moves: available -> running
-- index: ready_entries_waiting
-- bound: p_limit rows, and the locked ones among them
-- params: runtime, lane, limit, claimed_at, deadline_at. Returns the claim's number, the positions,
--         their number, and whether another call may find more at once (null: once other sessions
--         release jobs). Call it only through awa.claim, which sets the planner's options.
--         o_slot is always null, because this storage has no partitions.
--         With p_ruled, rules take their jobs first, and o_diverted says whether they took any.
--         With p_has_rate, o_expired counts the claimed jobs that don't use up the rate.
--         p_may_bypass is ignored, because this storage locks no lanes.
-- SKIP LOCKED checks the newest version of a row, so rows that were claimed, moved or cancelled
-- since this statement's snapshot are skipped.
CREATE OR REPLACE FUNCTION awa.claim_lane(
    p_runtime uuid, p_lane int, p_limit int, p_claimed_at timestamptz, p_deadline_at timestamptz,
    p_ruled boolean DEFAULT false, p_has_rate boolean DEFAULT false,
    p_may_bypass boolean DEFAULT true,
    OUT o_claim_no bigint, OUT o_seqs int8multirange, OUT o_jobs int, OUT o_more boolean,
    OUT o_slot smallint, OUT o_diverted boolean, OUT o_expired int)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    number bigint;
    taken bigint[];
    keyed_ int8multirange;
BEGIN
    o_more := false; o_seqs := '{}'; o_jobs := 0; o_diverted := false;
    PERFORM awa.pause_point('claim.before_snapshot');
    SELECT array_agg(k.lane_seq) INTO taken
      FROM (SELECT r.lane_seq FROM awa.ready_entries r
             WHERE r.lane_id = p_lane AND r.claim_id IS NULL
             ORDER BY r.lane_seq LIMIT p_limit FOR UPDATE SKIP LOCKED) k;
    IF coalesce(cardinality(taken), 0) < p_limit
       AND EXISTS (SELECT FROM awa.ready_entries r WHERE r.lane_id = p_lane AND r.claim_id IS NULL
                      AND r.lane_seq <> ALL (coalesce(taken, '{}'))) THEN
        o_more := NULL;
    END IF;
    IF taken IS NULL THEN RETURN; END IF;
    PERFORM awa.pause_point('claim.after_locks');
    number := nextval('awa.claim_numbers');
    o_claim_no := number;
    IF p_ruled THEN
        -- The jobs that rules take leave the lane, so the update doesn't find them.
        o_diverted := NOT isempty(awa.apply_rules(
            p_lane, (SELECT range_agg(int8range(s, s + 1)) FROM unnest(taken) s), NULL, number));
    END IF;
    UPDATE awa.ready_entries r
       SET claim_id = number, attempted_at = p_claimed_at, deadline_at = p_deadline_at,
           runtime_id = p_runtime
     WHERE r.lane_id = p_lane AND r.lane_seq = ANY (taken) AND r.claim_id IS NULL;
    GET DIAGNOSTICS o_jobs = ROW_COUNT;
    IF o_jobs = 0 THEN RETURN; END IF;
    SELECT range_agg(int8range(r.lane_seq, r.lane_seq + 1)),
           range_agg(int8range(r.lane_seq, r.lane_seq + 1)) FILTER (WHERE awa.is_keyed(r))
               INTO o_seqs, keyed_
      FROM awa.ready_entries r WHERE r.lane_id = p_lane AND r.lane_seq = ANY (taken)
       AND r.claim_id = number;
    IF p_has_rate THEN
        o_expired := awa.count_expired(p_lane, o_seqs, p_claimed_at);
        INSERT INTO awa.limited_claims (lane_id, jobs, claimed_at)
        SELECT p_lane, o_jobs - o_expired, p_claimed_at WHERE o_jobs > o_expired;
    END IF;
    IF keyed_ IS NOT NULL THEN PERFORM awa.follow_claimed(p_lane, keyed_); END IF;
END $$;

DROP FUNCTION IF EXISTS awa.claim_lane(uuid, int, int, timestamptz, timestamptz, boolean, boolean);
