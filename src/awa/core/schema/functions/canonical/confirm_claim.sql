-- Returns whether a claim exists, and makes it durable. See lanes/confirm_claim.sql.
-- index: ready_entries primary key
-- bound: one row
-- It also returns false if this job has just been cancelled. The worker then hands the others back.
CREATE OR REPLACE FUNCTION awa.confirm_claim(
    p_runtime uuid, p_lane int, p_claim_no bigint, p_seq bigint) RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    is_claimed boolean;
BEGIN
    SELECT job.runtime_id = p_runtime AND job.claim_id = p_claim_no INTO is_claimed
      FROM awa.ready_entries job
     WHERE job.lane_id = p_lane AND job.lane_seq = p_seq
       FOR KEY SHARE;
    RETURN is_claimed IS TRUE;
END $$;
