-- Returns all open attempts, whatever their runtimes report. p_unchecked_max matters only in the
-- lanes storage.
-- index: ready_entries_running
-- bound: the running jobs
CREATE OR REPLACE FUNCTION awa.all_open_attempts(p_unchecked_max int)
RETURNS TABLE (runtime_id uuid, lane_id int, claim_no bigint, lane_seq bigint,
               claimed_at timestamptz)
LANGUAGE sql VOLATILE SET enable_seqscan = off AS $$
    SELECT r.runtime_id, r.lane_id, r.claim_id, r.lane_seq, r.attempted_at
      FROM awa.ready_entries r WHERE r.claim_id IS NOT NULL AND r.closed_at IS NULL;
$$;

-- This storage has an index of running jobs, so there are no claims to check.
CREATE OR REPLACE FUNCTION awa.check_claims(p_limit int) RETURNS int
LANGUAGE sql VOLATILE RETURN 0;
