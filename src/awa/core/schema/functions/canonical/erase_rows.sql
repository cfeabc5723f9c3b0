-- Deletes completed jobs from the lanes, and returns them. Also returns the given jobs that
-- completed with a row in finished_jobs. The slot is null if the totals don't count the job yet.
-- moves: completed -> gone
-- index: ready_entries (job_id), finished_jobs primary key
-- bound: the given rows
CREATE OR REPLACE FUNCTION awa.drop_completed(p_ids bigint[])
RETURNS TABLE (job_id bigint, slot smallint, queue text, kind text)
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
#variable_conflict use_column
DECLARE
    counted_until constant timestamptz := (SELECT s.until FROM awa.activity_state s FOR UPDATE);
BEGIN
    RETURN QUERY
    WITH gone AS (
        DELETE FROM awa.ready_entries r
         WHERE r.ctid = ANY (ARRAY(SELECT x.ctid FROM awa.ready_entries x
                                    WHERE x.job_id = ANY (p_ids) AND (x.closed_at IS NULL) IS FALSE))
        RETURNING r.job_id, r.lane_id, r.kind, r.closed_at
    )
    SELECT g.job_id, CASE WHEN g.closed_at <= counted_until THEN 0::smallint END,
           (SELECT l.queue FROM awa.lanes l WHERE l.lane_id = g.lane_id), g.kind
      FROM gone g
    UNION ALL
    SELECT f.job_id, CASE WHEN f.finalized_at <= counted_until THEN 0::smallint END, f.queue, f.kind
      FROM (SELECT x.* FROM awa.finished_jobs x WHERE x.job_id = ANY (p_ids) OFFSET 0) f
     WHERE f.state = 'completed';
END $$;

-- Deletes the former places of jobs that are gone. This storage keeps no older copies.
-- index: past_places (job_id, lane_seq)
-- bound: the rows of the given jobs
-- params: job ids; null, or else the jobs still exist
CREATE OR REPLACE FUNCTION awa.erase_copies(p_ids bigint[], p_seqs bigint[]) RETURNS void
LANGUAGE sql VOLATILE SET enable_seqscan = off AS $$
    DELETE FROM awa.past_places p WHERE p.job_id = ANY (p_ids) AND p_seqs IS NULL;
$$;
