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
-- index: lane_claims (lane_id, claim_no), pruned_claims primary key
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
        -- An earlier claim of the period may have been pruned.
        SELECT k.claimed_at, k.total_before INTO first
          FROM ((SELECT p.claimed_at, p.total_before FROM awa.pruned_claims p
                  WHERE p.lane_id = lane AND p.claimed_at > p_since
                  ORDER BY p.claimed_at, p.total_before LIMIT 1)
                UNION ALL
                SELECT c.claimed_at, c.total_before FROM awa.claim_start(lane, first_no) c) k
         ORDER BY k.claimed_at, k.total_before LIMIT 1;
        jobs := jobs + newest.total - first.total_before;
        oldest := least(oldest, first.claimed_at);
    END LOOP;
END $$;

-- Returns the time of a claim, and the total of its lane before it. It is inlined.
-- index: lane_claims (lane_id, claim_no)
-- A claim of jobs from two slots, or one that was copied, has two rows. Subtracting its jobs gives
-- too little if some had expired. Its predecessor has the exact total, but may have been pruned.
CREATE OR REPLACE FUNCTION awa.claim_start(p_lane int, p_claim_no bigint)
RETURNS TABLE (claimed_at timestamptz, total_before bigint)
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT min(c.claimed_at),
           greatest(0, min(c.total) - sum(c.jobs),
                    (SELECT b.total FROM awa.lane_claims b
                      WHERE b.lane_id = p_lane AND b.claim_no = p_claim_no - 1 LIMIT 1))
      FROM awa.lane_claims c WHERE c.lane_id = p_lane AND c.claim_no = p_claim_no;
END;

-- Records the claims of a retired slot that a rate limit still counts, and deletes the records that
-- none can count any more.
-- index: lane_claims (lane_id, claim_no)
-- bound: the slot's claims in queues with a rate limit, and the records of one day
CREATE OR REPLACE FUNCTION awa.keep_counted_claims(p_slot int) RETURNS void
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off AS $$
DECLARE
    now_ constant timestamptz := clock_timestamp();
    longest_period constant interval := '24 hours';
BEGIN
    DELETE FROM awa.pruned_claims p WHERE p.claimed_at < now_ - longest_period;
    INSERT INTO awa.pruned_claims (lane_id, claimed_at, total_before)
    SELECT l.lane_id, c.claimed_at,
           CASE WHEN c.previous_no = c.claim_no - 1 THEN c.previous_total
                ELSE (SELECT s.total_before FROM awa.claim_start(l.lane_id, c.claim_no) s) END
      FROM awa.queue_meta m JOIN awa.lanes l USING (queue)
     CROSS JOIN LATERAL (
           SELECT k.claim_no, k.claimed_at, k.jobs, lag(k.claim_no) OVER claims AS previous_no,
                  lag(k.total) OVER claims AS previous_total
             FROM awa.lane_claims k
            WHERE k.slot = p_slot AND k.lane_id = l.lane_id
              AND k.claimed_at BETWEEN now_ - make_interval(secs => m.rate_period_s)
                                   AND now_ + interval '1 minute'
           WINDOW claims AS (ORDER BY k.claim_no)) c
     WHERE m.rate_limit IS NOT NULL AND c.jobs > 0
    ON CONFLICT DO NOTHING;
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
