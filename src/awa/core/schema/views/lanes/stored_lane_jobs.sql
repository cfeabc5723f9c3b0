-- The rows of the lanes for awa.stored_jobs, and what a search can learn about many of them at
-- once. See docs/internals/search.md.

-- Returns the cursors in an array whose subscript is the lane's id.
-- index: the indexes of awa.lane_heads
-- bound: the lanes' heads
CREATE OR REPLACE FUNCTION awa.lane_cursors() RETURNS bigint[]
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
BEGIN
    RETURN ARRAY(SELECT coalesce((SELECT h.cursor FROM awa.lane_heads h WHERE h.lane_id = id), 0)
                   FROM generate_series(1, (SELECT max(l.lane_id) FROM awa.lanes l)) id
                  ORDER BY id);
END $$;

-- Returns the positions below the cursors whose jobs may not have ended: pending, late or running.
-- index: the indexes of awa.lane_spans, awa.open_attempts and awa.all_open_attempts
-- bound: as theirs
CREATE OR REPLACE FUNCTION awa.unended_positions() RETURNS int8multirange
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan AS $$
BEGIN
    RETURN (SELECT coalesce(range_agg(k.seqs), '{}')
              FROM (SELECT int8range(s.first_seq, s.past_seq) AS seqs FROM awa.lane_spans(NULL) s
                     WHERE s.past_seq < 9223372036854775807
                    UNION ALL
                    SELECT int8range(o.lane_seq, o.lane_seq + 1)
                      FROM awa.runtimes t
                     CROSS JOIN awa.open_attempts(t.id, t.open_since - interval '1 second') o
                     WHERE NOT t.settled
                    UNION ALL  -- stranded attempts, which no runtime reports
                    SELECT int8range(o.lane_seq, o.lane_seq + 1)
                      FROM awa.all_open_attempts(p_unchecked_max => 5000) o) k);
END $$;

-- Returns the positions that ended in a period, and all positions outside of a range.
-- index: lane_claims gist (seqs), attempt_closures (lane_id, claim_no)
-- bound: the claims of the range and their closures; the closures of the ring if it is unbounded
-- Closures have no index on their time or their positions, so the claims show where to read.
CREATE OR REPLACE FUNCTION awa.positions_ended(p_seqs int8range, p_from timestamptz,
                                               p_before timestamptz) RETURNS int8multirange
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan SET enable_seqscan = off
SET enable_bitmapscan = on AS $$
BEGIN
    IF upper_inf(p_seqs) THEN
        RETURN (SELECT coalesce(range_agg(x.seqs), '{}') FROM awa.attempt_closures x
                 WHERE x.closed_at >= p_from AND x.closed_at < p_before);
    END IF;
    RETURN '{(,)}' - int8multirange(p_seqs) + (
        SELECT coalesce(range_agg(x.seqs), '{}')
          FROM (SELECT k.slot, k.lane_id, min(k.claim_no) AS first_no, max(k.claim_no) AS last_no
                  FROM awa.lane_claims k WHERE k.jobs > 0 AND k.seqs && p_seqs GROUP BY 1, 2) c
         CROSS JOIN LATERAL (
               SELECT k.seqs FROM awa.attempt_closures k
                WHERE k.slot = c.slot AND k.lane_id = c.lane_id
                  AND k.claim_no BETWEEN c.first_no AND c.last_no
                  AND k.closed_at >= p_from AND k.closed_at < p_before OFFSET 0) x);
END $$;

-- Returns the positions that these runtimes have claimed, and all positions outside of a range.
-- index: lane_claims gist (seqs) or (runtime_id, claimed_at)
-- bound: the claims of the range, or the claims of the runtimes
CREATE OR REPLACE FUNCTION awa.positions_claimed(p_seqs int8range, p_runtimes uuid[])
RETURNS int8multirange
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_custom_plan AS $$
BEGIN
    RETURN '{(,)}' - int8multirange(p_seqs) + (
        SELECT coalesce(range_agg(c.seqs), '{}') FROM awa.lane_claims c
         WHERE c.jobs > 0 AND c.seqs && p_seqs AND c.runtime_id = ANY (p_runtimes));
END $$;

-- Unless a row `is_unsure`, its job has completed, or waits, or is no longer there.
CREATE OR REPLACE VIEW awa.stored_lane_jobs AS
SELECT r.job_id, r.kind, r.attempt, r.args, r.tags, r.metadata, r.errors, r.run_at, r.created_at,
       r.unique_key, r.concurrency_key, r.route_shard, r.lane_id, r.lane_seq,
       r.lane_seq < (SELECT awa.lane_cursors())[r.lane_id] AS is_passed,
       r.lane_seq <@ (SELECT awa.unended_positions()) AS is_unsure,
       NULL::timestamptz AS closed_at, NULL::uuid AS runtime_id
  FROM awa.ready_entries r;
