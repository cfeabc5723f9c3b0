-- Returns which of these positions, whose rows the caller has locked, are unclaimed and not
-- tombstoned.
-- index: lane_claims (lane_id, claim_no), ready_tombstones (lane_id, first_seq)
-- bound: the given rows
-- params: arrays of equal length: job, lane, position, slot and the row's txid (rows never change,
--         so the values read with the lock are still true). Returns the remaining rows.
-- Unclaimed means at or past the cursor, pending, or late (not visible to the claim that passed
-- it). VOLATILE, so that it sees what is committed now, not what the caller's statement saw before
-- it waited.
CREATE OR REPLACE FUNCTION awa.still_waiting(
    p_ids bigint[], p_lanes int[], p_seqs bigint[], p_slots smallint[], p_txids xid8[],
    OUT ids bigint[], OUT lanes int[], OUT seqs bigint[], OUT slots smallint[])
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_hashjoin = on AS $$
BEGIN
    -- Usually all jobs are in one lane, past its cursor and its tombstones.
    IF p_lanes[1] = ALL (p_lanes) AND (SELECT greatest(h.cursor, h.last_dead + 1)
                                         FROM awa.lane_heads h
                                        WHERE h.lane_id = p_lanes[1]) <= ALL (p_seqs) THEN
        ids := p_ids; lanes := p_lanes; seqs := p_seqs; slots := p_slots;
        RETURN;
    END IF;
    -- The tombstones between close positions are read at once. Others are looked up for each job.
    WITH heads AS MATERIALIZED (
        SELECT h.lane_id, h.cursor, h.seen, awa.in_memory(h.owed) AS owed, h.last_dead,
               g.trusted_from,
               CASE WHEN d.first <= h.last_dead AND d.jobs > 1
                         AND awa.is_dense(d.first, d.last, d.jobs)
                    THEN coalesce(awa.dead_between(d.lane_id, d.first, d.last), '{}') END AS dead
          FROM (SELECT u.lane_id, min(u.seq) AS first, max(u.seq) AS last, count(*) AS jobs
                  FROM (SELECT unnest(p_lanes), unnest(p_seqs)) u(lane_id, seq) GROUP BY 1) d
          JOIN awa.lane_heads h ON h.lane_id = d.lane_id
         CROSS JOIN awa.ring g
    )
    SELECT coalesce(array_agg(k.job_id), '{}'), coalesce(array_agg(k.lane_id), '{}'),
           coalesce(array_agg(k.lane_seq), '{}'), coalesce(array_agg(k.slot), '{}')
      INTO ids, lanes, seqs, slots
      FROM (SELECT r.* FROM unnest(p_ids, p_lanes, p_seqs, p_slots, p_txids)
                            WITH ORDINALITY r(job_id, lane_id, lane_seq, slot, txid, n)
              JOIN heads h ON h.lane_id = r.lane_id
             WHERE (r.lane_seq >= h.cursor OR r.lane_seq <@ h.owed
                    OR (r.lane_seq >= h.trusted_from
                        AND NOT pg_visible_in_snapshot(r.txid, h.seen)))
               AND (r.lane_seq > h.last_dead
                    OR NOT coalesce(r.lane_seq <@ h.dead,
                                    (SELECT t.last_seq FROM awa.ready_tombstones t
                                      WHERE t.slot = r.slot AND t.lane_id = r.lane_id
                                        AND t.first_seq <= r.lane_seq
                                      ORDER BY t.first_seq DESC LIMIT 1) >= r.lane_seq, false))
             ORDER BY r.n) k;
END $$;
