-- The rows of the lanes for awa.stored_jobs. See docs/internals/search.md.

-- Returns no positions, because each row shows when its job ended.
CREATE OR REPLACE FUNCTION awa.positions_ended(p_seqs int8range, p_from timestamptz,
                                               p_before timestamptz) RETURNS int8multirange
LANGUAGE sql STABLE RETURN int8multirange();

-- Returns no positions, because each row shows which runtime has claimed it.
CREATE OR REPLACE FUNCTION awa.positions_claimed(p_seqs int8range, p_runtimes uuid[])
RETURNS int8multirange
LANGUAGE sql STABLE RETURN int8multirange();

-- Unless a row `is_unsure`, its job has completed or waits.
CREATE OR REPLACE VIEW awa.stored_lane_jobs AS
SELECT r.job_id, r.kind, r.attempt, r.args, r.tags, r.metadata, r.errors, r.run_at, r.created_at,
       r.unique_key, r.concurrency_key, r.route_shard, r.lane_id, r.lane_seq,
       r.claim_id IS NOT NULL AS is_passed,
       r.claim_id IS NOT NULL AND r.closed_at IS NULL AS is_unsure, r.closed_at, r.runtime_id
  FROM awa.ready_entries r;
