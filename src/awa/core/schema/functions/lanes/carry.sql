-- Copies live rows of a slot into the current one, with their lane, position and txid. Running jobs
-- take their claim with them.
-- index: ready_entries (lane_id, lane_seq), lane_claims gist (seqs), attempt_closures
--        (lane_id, claim_no), ready_tombstones (lane_id, first_seq)
-- bound: the given rows, regardless of the slot's size, because the caller's exclusive lock blocks
--        all claims

CREATE OR REPLACE FUNCTION awa.carry_live(p_slot int, p_lanes int[], p_live bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_hashjoin = off
SET enable_mergejoin = off AS $$
DECLARE
    open_slot smallint;
    -- Rows are addressed directly. With outdated statistics, a join could read the whole slot.
    entries tid[];
    claims tid[];
    open_seqs int8multirange;
BEGIN
    IF p_live IS NULL THEN RETURN; END IF;
    SELECT g.current_slot INTO open_slot FROM awa.ring g;
    -- Rows that ended between the count and the lock aren't copied.
    SELECT array_agg(r.ctid), array_agg(DISTINCT c.ctid) FILTER (WHERE c.ctid IS NOT NULL),
           range_agg(int8range(u.seq, u.seq + 1)) INTO entries, claims, open_seqs
      FROM unnest(p_lanes, p_live) u(lane_id, seq)
      -- The range condition and ORDER BY force an index scan, as in awa.finish_with_outcomes.
     CROSS JOIN LATERAL (SELECT e.ctid FROM awa.ready_entries e
                          WHERE e.slot = p_slot AND e.lane_id = u.lane_id
                            AND e.lane_seq >= u.seq AND e.lane_seq < u.seq + 1
                          ORDER BY e.lane_seq LIMIT 1) r
      LEFT JOIN LATERAL (SELECT k.ctid, k.claim_no FROM awa.lane_claims k
                          WHERE k.slot = p_slot AND k.jobs > 0 AND k.seqs @> u.seq
                         OFFSET 0) c ON true
     WHERE NOT EXISTS (SELECT FROM awa.attempt_closures x
                        WHERE x.slot = p_slot AND x.lane_id = u.lane_id AND x.claim_no = c.claim_no
                          AND x.seqs @> u.seq OFFSET 0)
       AND coalesce((SELECT t.last_seq FROM awa.ready_tombstones t
                      WHERE t.slot = p_slot AND t.lane_id = u.lane_id AND t.first_seq <= u.seq
                      ORDER BY t.first_seq DESC LIMIT 1), -1) < u.seq;
    INSERT INTO awa.ready_entries
           (lane_seq, job_id, txid, ready_at, created_at, run_at, lane_id, slot, attempt,
            max_attempts, route_shard,
            kind, args, tags, metadata, errors, kept_columns)
    SELECT r.lane_seq, r.job_id, r.txid, r.ready_at, r.created_at, r.run_at, r.lane_id, open_slot,
           r.attempt, r.max_attempts,
           r.route_shard, r.kind, r.args, r.tags, r.metadata, r.errors, r.kept_columns
      FROM awa.ready_entries r WHERE r.slot = p_slot AND r.ctid = ANY (entries);
    -- Closures belong to a claim and a slot, so a claim must have only one row with jobs per slot.
    WITH merged AS (
        UPDATE awa.lane_claims t
           SET seqs = t.seqs + c.seqs * open_seqs,
               jobs = t.jobs + awa.positions_in(c.seqs * open_seqs),
               keyed = nullif(coalesce(t.keyed, '{}') + coalesce(c.keyed * open_seqs, '{}'), '{}')
          FROM awa.lane_claims c
         CROSS JOIN LATERAL (SELECT k.ctid FROM awa.lane_claims k
                              WHERE k.slot = open_slot AND k.lane_id = c.lane_id
                                AND k.claim_no = c.claim_no AND NOT isempty(k.seqs) LIMIT 1) target
         WHERE c.slot = p_slot AND c.ctid = ANY (claims)
           AND t.slot = open_slot AND t.ctid = target.ctid
        RETURNING c.ctid AS source
    )
    INSERT INTO awa.lane_claims
           (claim_no, cursor, claimed_at, deadline_at, total, runtime_id, lane_id, jobs, slot, seqs,
            seen, owed, keyed)
    SELECT c.claim_no, c.cursor, c.claimed_at, c.deadline_at, c.total, c.runtime_id, c.lane_id,
           awa.positions_in(c.seqs * open_seqs), open_slot,
           c.seqs * open_seqs, c.seen, c.owed, nullif(c.keyed * open_seqs, '{}')
      FROM awa.lane_claims c WHERE c.slot = p_slot AND c.ctid = ANY (claims)
       AND c.ctid NOT IN (SELECT m.source FROM merged m);
    -- Deleted row by row, so that readers with an older snapshot still see them. TRUNCATE would
    -- hide them.
    UPDATE awa.lane_claims c
       SET seqs = c.seqs - open_seqs, jobs = awa.positions_in(c.seqs - open_seqs),
           keyed = nullif(c.keyed - open_seqs, '{}')
     WHERE c.slot = p_slot AND c.ctid = ANY (claims);
    DELETE FROM awa.ready_entries r WHERE r.slot = p_slot AND r.ctid = ANY (entries);
END $$;

-- Copies the heads of lanes from a slot into the current one, without positions. The old row stays.
-- index: lane_claims (lane_id, claim_no)
-- bound: the lanes, whose locks the caller holds
CREATE OR REPLACE FUNCTION awa.carry_heads(p_slot int, p_lanes int[]) RETURNS void
LANGUAGE sql VOLATILE SET enable_seqscan = off SET enable_bitmapscan = off AS $$
    INSERT INTO awa.lane_claims (claim_no, cursor, claimed_at, total, lane_id, jobs, slot, seqs,
                                 seen, owed)
    SELECT h.claim_no, h.cursor, h.claimed_at, h.total, h.lane_id, 0, g.current_slot, '{}', h.seen,
           h.owed
      FROM unnest(p_lanes) u(lane_id) CROSS JOIN awa.ring g
     CROSS JOIN LATERAL (SELECT c.* FROM awa.lane_claims c WHERE c.slot = p_slot
                            AND c.lane_id = u.lane_id
                          ORDER BY c.claim_no DESC LIMIT 1) h;
$$;
