-- Returns all rows of these jobs in the ring, with their states in the calling statement's
-- snapshot: available, running or completed, or else `recorded` or `left` for older copies.
-- index: ready_entries (job_id), lane_claims gist (seqs), attempt_closures (lane_id, claim_no),
--        ready_tombstones (lane_id, first_seq)
-- bound: the given jobs; one look-up of claims for each run of consecutive positions
CREATE OR REPLACE FUNCTION awa.lane_states_of(p_ids bigint[])
RETURNS TABLE (job_id bigint, address tid, slot smallint, lane_id int, lane_seq bigint,
               claim_no bigint, state text, closed_at timestamptz, queue text, priority smallint)
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
#variable_conflict use_column
BEGIN
    RETURN QUERY
    WITH job_rows AS MATERIALIZED (
        SELECT e.job_id, e.ctid AS address, e.slot, e.lane_id, e.lane_seq
          FROM awa.ready_entries e WHERE e.job_id = ANY (p_ids)
    ), claims AS MATERIALIZED (
        SELECT g.slot, c.lane_id, c.claim_no, c.seqs * int8multirange(g.run) AS seqs
          FROM (SELECT f.slot, unnest(range_agg(int8range(f.lane_seq, f.lane_seq + 1))) AS run
                  FROM job_rows f GROUP BY f.slot) g
         CROSS JOIN LATERAL (SELECT k.lane_id, k.claim_no, k.seqs FROM awa.lane_claims k
                              WHERE k.slot = g.slot AND k.jobs > 0 AND k.seqs && g.run OFFSET 0) c
    ), attempts AS (
        SELECT generate_series(lower(a.run), upper(a.run) - 1) AS lane_seq, a.claim_no, a.state,
               a.closed_at
          FROM (SELECT c.claim_no, x.state, x.closed_at, unnest(x.seqs) AS run
                  FROM claims c CROSS JOIN LATERAL (
                       WITH closed AS MATERIALIZED (
                           SELECT k.outcome, k.closed_at, k.seqs * c.seqs AS seqs
                             FROM awa.attempt_closures k
                            WHERE k.slot = c.slot AND k.lane_id = c.lane_id
                              AND k.claim_no = c.claim_no AND k.seqs && c.seqs
                       )
                       SELECT CASE k.outcome WHEN 'completed' THEN 'completed'
                                   WHEN 'recorded' THEN 'recorded' ELSE 'left' END AS state,
                              k.closed_at, k.seqs FROM closed k
                       UNION ALL
                       SELECT 'running', NULL, c.seqs - coalesce(range_agg(k.seqs), '{}')
                         FROM closed k) x) a
    )
    SELECT f.job_id, f.address, f.slot, f.lane_id, f.lane_seq, a.claim_no,
           coalesce(a.state, CASE WHEN f.lane_seq <= (
                                      SELECT t.last_seq FROM awa.ready_tombstones t
                                       WHERE t.slot = f.slot AND t.lane_id = f.lane_id
                                         AND t.first_seq <= f.lane_seq
                                       ORDER BY t.first_seq DESC LIMIT 1)
                                  THEN 'left' ELSE 'available' END),
           a.closed_at, l.queue, l.priority
      -- A full join prevents a nested loop. It adds no rows, because everything has a match.
      FROM job_rows f FULL JOIN attempts a ON a.lane_seq = f.lane_seq
      FULL JOIN (SELECT x.* FROM awa.lanes x
                  WHERE x.lane_id = ANY (ARRAY(SELECT DISTINCT k.lane_id FROM job_rows k))) l
        ON l.lane_id = f.lane_id;
END $$;
