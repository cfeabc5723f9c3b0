-- The claims of each job that the ring still shows, without those that were handed back unstarted
-- or unfinished. For a condition on job_id.
-- index: ready_entries (job_id), lane_claims gist (seqs), attempt_closures (lane_id, claim_no)
CREATE OR REPLACE VIEW awa.job_claims AS
SELECT r.job_id, r.lane_seq, r.attempt + 1 AS attempt, c.runtime_id
  FROM awa.ready_entries r
 CROSS JOIN LATERAL (SELECT k.claim_no, k.runtime_id FROM awa.lane_claims k
                      WHERE k.slot = r.slot AND k.jobs > 0 AND k.seqs @> r.lane_seq LIMIT 1) c
 WHERE NOT EXISTS (SELECT FROM awa.attempt_closures x
                    WHERE x.slot = r.slot AND x.lane_id = r.lane_id AND x.claim_no = c.claim_no
                      AND x.outcome = 'returned' AND x.seqs @> r.lane_seq OFFSET 0);

-- Returns the ids of the jobs in lanes that these runtimes have completed.
-- index: lane_claims (runtime_id, claimed_at)
-- bound: the runtimes' claims; the closures and rows of the ring
-- A position is claimed once and closed once, so sets of positions need no join.
CREATE OR REPLACE FUNCTION awa.lane_jobs_completed_by(p_runtimes uuid[]) RETURNS int8multirange
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = on AS $$
DECLARE
    claimed int8multirange;
    completed int8multirange;
BEGIN
    SELECT range_agg(c.seqs) INTO claimed FROM awa.lane_claims c
     WHERE c.runtime_id = ANY (p_runtimes) AND c.jobs > 0;
    IF claimed IS NULL THEN RETURN '{}'; END IF;
    SELECT range_agg(x.seqs) INTO completed FROM awa.attempt_closures x
     WHERE x.outcome = 'completed' AND lower(x.seqs) <@ claimed;
    RETURN (SELECT coalesce(range_agg(int8range(r.job_id, r.job_id + 1)), '{}')
              FROM awa.ready_entries r WHERE r.lane_seq <@ completed);
END $$;

-- Returns the ids of the jobs in lanes that completed in a period.
-- bound: the closures and rows of the ring
CREATE OR REPLACE FUNCTION awa.lane_jobs_completed_in(p_period tstzrange) RETURNS int8multirange
LANGUAGE sql STABLE SET enable_seqscan = on AS $$
    SELECT coalesce(range_agg(int8range(r.job_id, r.job_id + 1)), '{}') FROM awa.ready_entries r
     WHERE r.lane_seq <@ (SELECT range_agg(x.seqs) FROM awa.attempt_closures x
                           WHERE x.outcome = 'completed' AND x.closed_at <@ p_period);
$$;

-- Returns when the oldest completed job in a lane ended.
-- bound: the first closure of each slot that has completed jobs
CREATE OR REPLACE FUNCTION awa.lanes_completed_since() RETURNS timestamptz
LANGUAGE sql STABLE SET enable_seqscan = on SET synchronize_seqscans = off
SET max_parallel_workers_per_gather = 0 AS $$
    SELECT min(x.closed_at)
      FROM awa.ring_slots s CROSS JOIN LATERAL (
           SELECT k.closed_at FROM awa.attempt_closures k
            WHERE k.slot = s.slot AND k.outcome = 'completed' LIMIT 1) x;
$$;
