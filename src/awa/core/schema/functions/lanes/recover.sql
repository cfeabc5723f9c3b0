-- Rebuilds the pending positions of each lane from its rows without claim and tombstone, and treats
-- all older rows as visible from now on. Returns whether that was necessary.
-- bound: the whole ring, once
-- Writers are locked out: a row of an open transaction below the new trusted_from would never be
-- found again.
CREATE OR REPLACE FUNCTION awa.recover_after_restore() RETURNS boolean
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off AS $$
DECLARE
    high bigint;
BEGIN
    PERFORM awa.require_read_committed();
    IF NOT awa.was_restored() THEN RETURN false; END IF;
    LOCK TABLE awa.ready_entries, awa.lane_claims IN SHARE ROW EXCLUSIVE MODE;
    IF NOT awa.was_restored() THEN RETURN false; END IF;
    PERFORM awa.advance_sequences();
    SELECT CASE WHEN p.is_called THEN p.last_value ELSE p.last_value - 1 END INTO high
      FROM awa.job_positions p;
    INSERT INTO awa.lane_claims (claim_no, cursor, claimed_at, total, lane_id, jobs, slot, seqs,
                                 seen, owed)
    SELECT h.claim_no + 1, high + 1, clock_timestamp(), h.total, h.lane_id, 0, g.current_slot, '{}',
           pg_current_snapshot(),
           coalesce((SELECT awa.join_ranges(h.lane_id,
                                            range_agg(int8range(r.lane_seq, r.lane_seq + 1)))
                       FROM awa.ready_entries r
                      WHERE r.lane_id = h.lane_id
                        AND NOT EXISTS (SELECT FROM awa.lane_claims c
                                         WHERE c.slot = r.slot AND c.jobs > 0
                                           AND c.seqs @> r.lane_seq OFFSET 0)
                        AND coalesce((SELECT t.last_seq FROM awa.ready_tombstones t
                                       WHERE t.slot = r.slot AND t.lane_id = r.lane_id
                                         AND t.first_seq <= r.lane_seq
                                       ORDER BY t.first_seq DESC LIMIT 1), -1) < r.lane_seq), '{}')
      FROM awa.lane_heads h CROSS JOIN awa.ring g;
    UPDATE awa.ring SET trusted_from = high + 1, last_txid = pg_current_xact_id(),
           sealed_txid = NULL, sealed_seq = NULL,
           system_identifier = (SELECT s.system_identifier FROM pg_control_system() s);
    RETURN true;
END $$;
