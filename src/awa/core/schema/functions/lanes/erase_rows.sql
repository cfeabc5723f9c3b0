-- Hides completed jobs in the lanes, and returns them with the slot whose totals count them. Also
-- returns the given jobs that completed with a row in finished_jobs.
-- moves: completed -> gone
-- index: the indexes of awa.lane_states_of
-- bound: the given rows and their closures
-- The closures then say `recorded`, as for a job whose own row has expired. The rows stay, because
-- awa.live_count compares their number with the number of closures and tombstones.
CREATE OR REPLACE FUNCTION awa.drop_completed(p_ids bigint[])
RETURNS TABLE (job_id bigint, slot smallint, queue text, kind text)
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
#variable_conflict use_column
BEGIN
    -- Nothing else changes closures, so one lock for all of them costs the workers nothing. The
    -- next statement sees what another erasure has done.
    PERFORM FROM awa.activity_state FOR UPDATE;
    RETURN QUERY
    WITH jobs AS MATERIALIZED (
        SELECT s.* FROM awa.lane_states_of(p_ids) s WHERE s.state IN ('completed', 'recorded')
    ), closures AS MATERIALIZED (
        SELECT x.*, x.seqs * c.seqs AS erased
          FROM (SELECT j.slot, j.lane_id, j.claim_no,
                       range_agg(int8range(j.lane_seq, j.lane_seq + 1)) AS seqs
                  FROM jobs j WHERE j.state = 'completed' GROUP BY 1, 2, 3) c
         CROSS JOIN LATERAL (SELECT k.ctid AS address, k.* FROM awa.attempt_closures k
                              WHERE k.slot = c.slot AND k.lane_id = c.lane_id
                                AND k.claim_no = c.claim_no AND k.seqs && c.seqs OFFSET 0) x
    ), changed AS (
        UPDATE awa.attempt_closures k
           SET outcome = 'recorded', seqs = c.erased, jobs = awa.positions_in(c.erased)
          -- `+ 0` keeps the planner from choosing an index instead of the row address.
          FROM closures c WHERE k.slot + 0 = c.slot AND k.ctid = c.address
    ), others AS (
        INSERT INTO awa.attempt_closures (claim_no, closed_at, lane_id, jobs, slot, outcome, seqs)
        SELECT c.claim_no, c.closed_at, c.lane_id, awa.positions_in(c.seqs - c.erased), c.slot,
               c.outcome, c.seqs - c.erased
          FROM closures c WHERE c.seqs <> c.erased
    )
    SELECT j.job_id, j.slot, j.queue,
           (SELECT e.kind FROM awa.ready_entries e WHERE e.slot = j.slot AND e.ctid = j.address)
      FROM jobs j;
END $$;

-- Overwrites what the ring still stores of jobs, except their kind and times.
-- index: ready_entries (job_id)
-- bound: the rows of the given jobs
-- params: job ids; the positions to overwrite, which their jobs have left (null: all, because the
--         jobs are gone)
CREATE OR REPLACE FUNCTION awa.erase_copies(p_ids bigint[], p_seqs bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
BEGIN
    UPDATE awa.ready_entries r
       SET args = '{}', tags = NULL, metadata = NULL, errors = NULL, unique_key = NULL,
           route_key = NULL, concurrency_key = NULL, concurrency_limit = NULL
     WHERE r.job_id = ANY (p_ids) AND (p_seqs IS NULL OR r.lane_seq IN (SELECT unnest(p_seqs)));
END $$;
