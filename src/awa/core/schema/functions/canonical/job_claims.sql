-- The claims of each job that are still recorded, without those that were handed back unstarted or
-- unfinished. For a condition on job_id.
-- index: ready_entries (job_id), past_places (job_id, lane_seq)
CREATE OR REPLACE VIEW awa.job_claims AS
SELECT r.job_id, r.lane_seq, r.attempt + 1 AS attempt, r.runtime_id
  FROM awa.ready_entries r WHERE r.claim_id IS NOT NULL
UNION ALL
SELECT p.job_id, p.lane_seq, p.attempt + 1, p.runtime_id
  FROM awa.past_places p WHERE p.outcome <> 'returned';

-- Returns the ids of the jobs in lanes that these runtimes have completed.
-- bound: the completed jobs
CREATE OR REPLACE FUNCTION awa.lane_jobs_completed_by(p_runtimes uuid[]) RETURNS int8multirange
LANGUAGE sql STABLE SET enable_seqscan = on AS $$
    SELECT coalesce(range_agg(int8range(r.job_id, r.job_id + 1)), '{}') FROM awa.ready_entries r
     WHERE r.closed_at IS NOT NULL AND r.runtime_id IN (SELECT unnest(p_runtimes));
$$;

-- Returns the ids of the jobs in lanes that completed in a period.
-- bound: the completed jobs
CREATE OR REPLACE FUNCTION awa.lane_jobs_completed_in(p_period tstzrange) RETURNS int8multirange
LANGUAGE sql STABLE SET enable_seqscan = on AS $$
    SELECT coalesce(range_agg(int8range(r.job_id, r.job_id + 1)), '{}') FROM awa.ready_entries r
     WHERE r.closed_at <@ p_period;
$$;

-- Returns when the oldest completed job in a lane ended.
-- index: ready_entries_completed
CREATE OR REPLACE FUNCTION awa.lanes_completed_since() RETURNS timestamptz
LANGUAGE sql STABLE RETURN (SELECT min(r.closed_at) FROM awa.ready_entries r);
