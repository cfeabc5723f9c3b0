-- concurrently
-- The indexes of the migration 0005, which only the lanes storage has.
UPDATE awa.lane_claims SET tiebreaker = random()
 WHERE (tableoid, ctid) IN (SELECT c.tableoid, min(c.ctid) FROM awa.lane_claims c
                             GROUP BY c.tableoid, c.lane_id, c.claim_no, c.tiebreaker
                            HAVING count(*) > 1);
CREATE UNIQUE INDEX lane_claims_0_lane_id_claim_no_tiebreaker_idx
    ON awa.lane_claims_0 (lane_id, claim_no, tiebreaker);
CREATE UNIQUE INDEX lane_claims_1_lane_id_claim_no_tiebreaker_idx
    ON awa.lane_claims_1 (lane_id, claim_no, tiebreaker);
CREATE UNIQUE INDEX lane_claims_2_lane_id_claim_no_tiebreaker_idx
    ON awa.lane_claims_2 (lane_id, claim_no, tiebreaker);
CREATE UNIQUE INDEX lane_claims_3_lane_id_claim_no_tiebreaker_idx
    ON awa.lane_claims_3 (lane_id, claim_no, tiebreaker);
CREATE UNIQUE INDEX lane_claims_4_lane_id_claim_no_tiebreaker_idx
    ON awa.lane_claims_4 (lane_id, claim_no, tiebreaker);
CREATE UNIQUE INDEX lane_claims_5_lane_id_claim_no_tiebreaker_idx
    ON awa.lane_claims_5 (lane_id, claim_no, tiebreaker);
CREATE UNIQUE INDEX lane_claims_6_lane_id_claim_no_tiebreaker_idx
    ON awa.lane_claims_6 (lane_id, claim_no, tiebreaker);
CREATE UNIQUE INDEX lane_claims_7_lane_id_claim_no_tiebreaker_idx
    ON awa.lane_claims_7 (lane_id, claim_no, tiebreaker);
DO $$
BEGIN
    LOCK TABLE awa.lane_claims;
    DROP INDEX IF EXISTS awa.lane_claims_lane_id_claim_no_idx;
    FOR s IN 0 .. 7 LOOP
        EXECUTE format('ALTER TABLE awa.lane_claims_%1$s REPLICA IDENTITY '
                       'USING INDEX lane_claims_%1$s_lane_id_claim_no_tiebreaker_idx', s);
    END LOOP;
END $$;
