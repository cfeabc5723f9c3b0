-- Returns the number of open attempts in these lanes, for queue limits.
-- index: lane_claims (runtime_id, claimed_at), attempt_closures (lane_id, claim_no), attempts
--        (runtime_id)
-- bound: the claims since each runtime's open_since, and the rows of awa.attempts

CREATE OR REPLACE FUNCTION awa.count_running(p_lanes int[]) RETURNS bigint
LANGUAGE sql VOLATILE AS $$
    SELECT coalesce(sum(k.jobs), 0)::bigint
      FROM awa.runtimes r
     CROSS JOIN LATERAL (
           SELECT c.jobs - coalesce((SELECT sum(x.jobs) FROM awa.attempt_closures x
                                      WHERE x.slot = c.slot AND x.lane_id = c.lane_id
                                        AND x.claim_no = c.claim_no), 0) AS jobs
             FROM awa.lane_claims c
            WHERE c.runtime_id = r.id AND c.claimed_at >= r.open_since - interval '1 second'
              AND c.jobs > 0
              AND c.lane_id = ANY (p_lanes)
           UNION ALL
           SELECT count(*) FROM awa.attempts a
            WHERE a.runtime_id = r.id AND a.claimed_at < r.open_since - interval '1 second'
              AND a.lane_id = ANY (p_lanes)) k
     WHERE NOT r.settled;
$$;

-- Returns how many jobs of these lanes were claimed after a time, and the time of the first such
-- claim.
-- index: lane_claims (lane_id, claim_no)
-- bound: a binary search in the claims of each lane
-- Claims of a limited queue have increasing times. A binary search finds the first one after
-- `p_since`, and the difference of the totals is the number of jobs since then. Claims in the
-- future are from before the clock was set back, and count as old. The totals omit expired jobs.
CREATE OR REPLACE FUNCTION awa.started_since(p_lanes int[], p_since timestamptz, OUT jobs bigint,
                                             OUT oldest timestamptz)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    lane int;
    newest record;
    first_no bigint;
    first record;
    latest constant timestamptz := clock_timestamp() + interval '1 minute';
BEGIN
    jobs := 0;
    FOREACH lane IN ARRAY coalesce(p_lanes, '{}') LOOP
        SELECT c.claim_no, c.claimed_at, c.total INTO newest
          FROM awa.lane_claims c WHERE c.lane_id = lane ORDER BY c.claim_no DESC LIMIT 1;
        CONTINUE WHEN newest.claim_no IS NULL OR newest.claimed_at <= p_since
                   OR newest.claimed_at > latest;
        -- A separate statement, because a volatile function in a condition prevents index use.
        first_no := awa.first_claim_since(lane, newest.claim_no, p_since);
        -- A claim of jobs from two slots, or one that was copied, has two rows.
        SELECT min(c.claimed_at) AS at, min(c.total) - sum(c.jobs) AS before INTO first
          FROM awa.lane_claims c
         WHERE c.lane_id = lane AND c.claim_no = first_no;
        -- That is too low if the claim had expired jobs. Its predecessor may have been pruned.
        jobs := jobs + newest.total - greatest(0, first.before, (
            SELECT c.total FROM awa.lane_claims c
             WHERE c.lane_id = lane AND c.claim_no = first_no - 1 LIMIT 1));
        oldest := least(oldest, first.at);
    END LOOP;
END $$;

-- Returns the first claim of a lane after a time. `p_newest` is a claim after it.
-- index: lane_claims (lane_id, claim_no)
-- bound: a binary search
CREATE OR REPLACE FUNCTION awa.first_claim_since(p_lane int, p_newest bigint, p_since timestamptz)
    RETURNS bigint
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    inside bigint := p_newest;  -- a claim after that time
    outside bigint := NULL;  -- claims up to this number are older, or pruned
    step bigint := 1;
    probe record;
    at bigint;
    latest constant timestamptz := clock_timestamp() + interval '1 minute';
BEGIN
    WHILE outside IS NULL OR inside - outside > 1 LOOP
        at := CASE WHEN outside IS NULL THEN inside - step ELSE (inside + outside) / 2 END;
        SELECT c.claim_no, c.claimed_at INTO probe
          FROM awa.lane_claims c WHERE c.lane_id = p_lane AND c.claim_no <= at
         ORDER BY c.claim_no DESC LIMIT 1;
        IF probe.claim_no IS NULL OR probe.claimed_at <= p_since OR probe.claimed_at > latest THEN
            outside := at;
        ELSE
            inside := probe.claim_no;
            step := step * 2;
        END IF;
    END LOOP;
    RETURN inside;
END $$;
