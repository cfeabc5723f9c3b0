-- Returns the open attempts of these jobs.
-- index: ready_entries (job_id), lane_claims gist (seqs), attempt_closures (lane_id, claim_no)
-- bound: the given rows
CREATE OR REPLACE FUNCTION awa.running_attempts(p_ids bigint[])
RETURNS TABLE (job_id bigint, lane_id int, claim_no bigint, lane_seq bigint, runtime_id uuid)
LANGUAGE sql VOLATILE SET enable_seqscan = off AS $$
    SELECT r.job_id, c.lane_id, c.claim_no, r.lane_seq, c.runtime_id
      FROM unnest(p_ids) u(id)
     CROSS JOIN LATERAL (SELECT e.* FROM awa.ready_entries e WHERE e.job_id = u.id
                          ORDER BY e.lane_seq DESC LIMIT 1) r
     CROSS JOIN LATERAL (SELECT k.* FROM awa.lane_claims k
                          WHERE k.slot = r.slot AND k.jobs > 0 AND k.seqs @> r.lane_seq LIMIT 1) c
     WHERE NOT EXISTS (SELECT FROM awa.attempt_closures x
                        WHERE x.slot = c.slot AND x.lane_id = c.lane_id AND x.claim_no = c.claim_no
                          AND x.seqs @> r.lane_seq);
$$;
