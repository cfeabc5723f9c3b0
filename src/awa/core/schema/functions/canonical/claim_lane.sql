-- Claims up to p_limit jobs of one lane by updating the rows that nobody else has locked, in order.
-- moves: available -> running
-- index: ready_entries_waiting
-- bound: p_limit rows, and the locked ones among them
-- params: the same parameters and results as in lanes/claim_lane.sql, with two exceptions. p_slot
--         and o_slot are always null, because this storage has no partitions. p_may_bypass is
--         ignored, because this storage locks no lanes.
-- Call it only through awa.claim, which sets the planner's options.
CREATE OR REPLACE FUNCTION awa.claim_lane(
    p_runtime uuid,
    p_lane int,
    p_limit int,
    p_claimed_at timestamptz,
    p_deadline_at timestamptz,
    p_ruled boolean DEFAULT false,
    p_has_rate boolean DEFAULT false,
    p_may_bypass boolean DEFAULT true,
    p_among int8multirange DEFAULT NULL,
    p_slot smallint DEFAULT NULL,
    OUT o_claim_no bigint,
    OUT o_seqs int8multirange,
    OUT o_jobs int,
    OUT o_more boolean,
    OUT o_slot smallint,
    OUT o_diverted boolean,
    OUT o_expired int)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    locked_positions bigint[];
    keyed_positions int8multirange;  -- jobs with a unique key, a concurrency key or a workflow
BEGIN
    o_more := false;
    o_seqs := '{}';
    o_jobs := 0;
    o_diverted := false;
    PERFORM awa.pause_point('claim.before_snapshot');

    -- 1. Lock the oldest waiting jobs. FOR UPDATE checks the newest version of a row, so it skips
    -- jobs that were claimed, moved or cancelled since this statement's snapshot.
    IF p_among IS NULL THEN
        SELECT array_agg(job.lane_seq)
          INTO locked_positions
          FROM (SELECT entry.lane_seq
                  FROM awa.ready_entries entry
                 WHERE entry.lane_id = p_lane AND entry.claim_id IS NULL
                 ORDER BY entry.lane_seq
                 LIMIT p_limit
                   FOR UPDATE SKIP LOCKED) job;
    ELSE
        SELECT array_agg(job.lane_seq)
          INTO locked_positions
          FROM (SELECT locked.lane_seq
                  FROM unnest(p_among) span
                 CROSS JOIN LATERAL (
                       SELECT entry.lane_seq
                         FROM awa.ready_entries entry
                        WHERE entry.lane_id = p_lane AND entry.claim_id IS NULL
                          AND entry.lane_seq >= lower(span) AND entry.lane_seq < upper(span)
                        ORDER BY entry.lane_seq
                          FOR UPDATE SKIP LOCKED) locked
                 LIMIT p_limit) job;
    END IF;
    IF coalesce(cardinality(locked_positions), 0) < p_limit
       AND EXISTS (SELECT FROM awa.ready_entries entry
                    WHERE entry.lane_id = p_lane
                      AND entry.claim_id IS NULL
                      AND entry.lane_seq <> ALL (coalesce(locked_positions, '{}'))) THEN
        o_more := NULL;  -- the only jobs left are locked by other sessions
    END IF;
    IF locked_positions IS NULL THEN
        RETURN;
    END IF;
    PERFORM awa.pause_point('claim.after_locks');
    o_claim_no := awa.unused_claim_no(p_lane, nextval('awa.claim_numbers'));

    -- 2. Apply rules. The jobs that they take leave the lane, so phase 3 doesn't find them.
    IF p_ruled THEN
        o_diverted := NOT isempty(awa.apply_rules(
            p_lane, (SELECT range_agg(int8range(seq, seq + 1)) FROM unnest(locked_positions) seq),
            NULL, o_claim_no));
    END IF;

    -- 3. Mark the remaining jobs as running.
    UPDATE awa.ready_entries entry
       SET claim_id = o_claim_no,
           attempted_at = p_claimed_at,
           deadline_at = p_deadline_at,
           runtime_id = p_runtime
     WHERE entry.lane_id = p_lane
       AND entry.lane_seq = ANY (locked_positions)
       AND entry.claim_id IS NULL;
    GET DIAGNOSTICS o_jobs = ROW_COUNT;
    IF o_jobs = 0 THEN
        RETURN;
    END IF;
    SELECT range_agg(int8range(job.lane_seq, job.lane_seq + 1)),
           range_agg(int8range(job.lane_seq, job.lane_seq + 1)) FILTER (WHERE awa.is_keyed(job))
      INTO o_seqs,
           keyed_positions
      FROM awa.ready_entries job
     WHERE job.lane_id = p_lane
       AND job.lane_seq = ANY (locked_positions)
       AND job.claim_id = o_claim_no;

    -- 4. Count the jobs towards the queue's rate limit, and take or release their unique keys.
    IF p_has_rate THEN
        o_expired := awa.count_expired(p_lane, o_seqs, p_claimed_at);
        INSERT INTO awa.limited_claims (lane_id, jobs, claimed_at)
        SELECT p_lane, o_jobs - o_expired, p_claimed_at WHERE o_jobs > o_expired;
    END IF;
    IF keyed_positions IS NOT NULL THEN
        PERFORM awa.follow_claimed(p_lane, keyed_positions);
    END IF;
END $$;

-- Returns whether a claim can use a lane at once. It always can, because lanes aren't locked.
CREATE OR REPLACE FUNCTION awa.try_lane(p_lane int) RETURNS boolean
LANGUAGE sql IMMUTABLE
    RETURN true;
