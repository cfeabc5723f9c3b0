-- Whether a claim ran while no other transaction was writing: see awa.claim_lane. Only the lanes
-- storage has this table.
ALTER TABLE IF EXISTS awa.lane_claims ADD COLUMN alone boolean;
