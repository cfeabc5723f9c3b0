-- Returns the rows of these jobs in the lanes, with their states in the calling statement's
-- snapshot: available, running or completed.
-- index: ready_entries (job_id)
-- bound: the given jobs
CREATE OR REPLACE FUNCTION awa.lane_states_of(p_ids bigint[])
RETURNS TABLE (job_id bigint, address tid, slot smallint, lane_id int, lane_seq bigint,
               claim_no bigint, state text, closed_at timestamptz, queue text, priority smallint)
LANGUAGE sql STABLE SET enable_seqscan = off AS $$
    SELECT e.job_id, e.ctid, e.slot, e.lane_id, e.lane_seq, e.claim_id,
           CASE WHEN e.claim_id IS NULL THEN 'available' WHEN e.closed_at IS NULL THEN 'running'
                ELSE 'completed' END, e.closed_at, l.queue, l.priority
      FROM awa.ready_entries e
     CROSS JOIN LATERAL (SELECT x.* FROM awa.lanes x WHERE x.lane_id = e.lane_id OFFSET 0) l
     WHERE e.job_id = ANY (p_ids);
$$;
