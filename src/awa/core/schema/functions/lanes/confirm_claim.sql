-- Returns whether a claim exists. If it does, the commit of this call makes the claim durable.
-- index: lane_claims (lane_id, claim_no)
-- bound: one row
-- params: the runtime, and one attempt of its claim
-- Locking the row writes WAL, so the commit waits for all earlier WAL, as synchronous_commit asks.
-- The claim is missing if a pooler has hidden a crash or a failover between the two calls.
CREATE OR REPLACE FUNCTION awa.confirm_claim(
    p_runtime uuid, p_lane int, p_claim_no bigint, p_seq bigint) RETURNS boolean
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
    owner uuid;
BEGIN
    -- The runtime is compared afterwards, so that the planner can't choose its index.
    SELECT claim.runtime_id INTO owner
      FROM awa.lane_claims claim
     WHERE claim.lane_id = p_lane AND claim.claim_no = p_claim_no
     LIMIT 1
       FOR KEY SHARE;
    RETURN (owner = p_runtime) IS TRUE;
END $$;
