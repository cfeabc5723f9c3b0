-- The rows of all lanes, for scans. Heads and tombstones decide which of them still wait.
CREATE OR REPLACE VIEW awa.lane_rows AS
SELECT r.lane_id, r.lane_seq, r.slot, r.txid, r.job_id, r.kind, r.attempt, r.created_at, r.run_at,
       r.args, r.tags, r.errors,
       true AS unclaimed, r.metadata
  FROM awa.ready_entries r;

-- Returns the tombstone ranges that overlap a range of a lane, or null.
-- index: ready_tombstones (lane_id, first_seq)
-- bound: the ranges that begin in it, and one more
CREATE OR REPLACE FUNCTION awa.dead_between(p_lane int, p_first bigint, p_last bigint)
    RETURNS int8multirange
LANGUAGE sql VOLATILE AS $$
    SELECT range_agg(int8range(t.first_seq, t.last_seq + 1))
      FROM (SELECT i.first_seq, i.last_seq FROM awa.ready_tombstones i
             WHERE i.lane_id = p_lane AND i.first_seq >= p_first AND i.first_seq <= p_last
            UNION ALL
            (SELECT k.first_seq, k.last_seq FROM awa.ready_tombstones k
              WHERE k.lane_id = p_lane AND k.first_seq < p_first ORDER BY k.first_seq DESC
              LIMIT 1)) t;
$$;

-- For each lane with claims, the position up to which all jobs were claimed. This is the cursor of
-- the last claim that returned jobs: later heads may only have passed jobs that were moved away.
-- index: lane_claims (lane_id, claim_no)
CREATE OR REPLACE VIEW awa.lane_passed AS
SELECT j.lane_id, j.queue, j.priority, j.enqueue_shard, k.cursor AS passed_below
  FROM awa.lanes j CROSS JOIN LATERAL (
       SELECT c.cursor FROM awa.lane_claims c WHERE c.lane_id = j.lane_id AND c.jobs > 0
        ORDER BY c.claim_no DESC LIMIT 1) k;

-- The rows that are locked to find waiting jobs. Heads and tombstones then decide which of them
-- wait.
CREATE OR REPLACE VIEW awa.lane_candidates AS
SELECT r.lane_id, r.lane_seq, r.slot, r.txid, r.job_id FROM awa.ready_entries r;

-- Reads the next unclaimed rows of a lane, including pending and late rows. Returns their number,
-- the position at which to continue, and the positions of the waiting jobs among them.
-- index: ready_entries (lane_id, lane_seq), the indexes of awa.unclaimed_among
-- bound: p_limit rows
CREATE OR REPLACE FUNCTION awa.waiting_positions(
    p_lane int, p_from bigint, p_limit int, OUT walked int, OUT next_seq bigint,
    OUT seqs int8multirange)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    spans constant int8multirange :=
        awa.unclaimed_among(p_lane, int8multirange(int8range(p_from, NULL)));
BEGIN
    SELECT count(*), coalesce(max(w.lane_seq) + 1, p_from),
           coalesce(range_agg(int8range(w.lane_seq, w.lane_seq + 1)), '{}')
      INTO walked, next_seq, seqs
      FROM (SELECT r.lane_seq FROM unnest(spans) g
             CROSS JOIN LATERAL (SELECT e.lane_seq FROM awa.ready_entries e
                                  WHERE e.lane_id = p_lane AND e.lane_seq >= lower(g)
                                    AND e.lane_seq < upper(g) ORDER BY e.lane_seq LIMIT p_limit) r
             LIMIT p_limit) w;
    IF walked > 0 THEN
        seqs := seqs - coalesce(awa.dead_between(p_lane, lower(seqs), next_seq), '{}');
    END IF;
END $$;

-- Returns the given positions that no claim has taken, from about the first waiting job on.
-- index: the indexes of awa.lane_spans and awa.behind_tombstones
CREATE OR REPLACE FUNCTION awa.unclaimed_among(p_lane int, p_seqs int8multirange)
RETURNS int8multirange
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    RETURN awa.behind_tombstones(p_lane, p_seqs * (
        SELECT coalesce(range_agg(int8range(s.first_seq, s.past_seq)), '{}')
          FROM awa.lane_spans(ARRAY[p_lane]) s));
END $$;

-- Returns positions without those at their start whose jobs have left the lane.
-- index: the indexes of awa.pass_tombstones
-- bound: one call of awa.pass_tombstones for each of 100 ranges
CREATE OR REPLACE FUNCTION awa.behind_tombstones(p_lane int, p_seqs int8multirange)
RETURNS int8multirange
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    ranges_max constant int := 100;
    front bigint;
BEGIN
    FOR step IN 1 .. ranges_max LOOP
        EXIT WHEN isempty(p_seqs);
        front := awa.pass_tombstones(p_lane, lower(p_seqs));
        p_seqs := p_seqs * int8multirange(int8range(front, NULL));
        EXIT WHEN lower(p_seqs) = front;
    END LOOP;
    RETURN p_seqs;
END $$;

-- Returns the positions below the end of p_seqs whose jobs one snapshot shows, and an earlier one
-- doesn't.
-- index: the indexes of awa.late_positions
CREATE OR REPLACE FUNCTION awa.late_among(p_lane int, p_seqs int8multirange, p_earlier pg_snapshot,
                                          p_later pg_snapshot) RETURNS int8multirange
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    RETURN awa.late_positions(p_lane, upper(p_seqs), p_earlier, p_later,
                              (SELECT ring.trusted_from FROM awa.ring));
END $$;
