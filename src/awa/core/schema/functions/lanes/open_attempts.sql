-- Returns a runtime's open attempts: those claimed since `p_since`, and the older ones that it
-- recorded.
-- index: lane_claims (runtime_id, claimed_at), attempts (runtime_id), attempt_closures
--        (lane_id, claim_no)
-- bound: the claims since p_since, and the runtime's rows in awa.attempts
-- STABLE, so that a statement sees running and waiting jobs in one snapshot, and misses none.
-- The session keeps the plan, which takes longer than the query. It may stem from empty tables, so
-- OFFSET 0 fixes the order of the join.
CREATE OR REPLACE FUNCTION awa.open_attempts(p_runtime uuid, p_since timestamptz)
RETURNS TABLE (lane_id int, claim_no bigint, lane_seq bigint, claimed_at timestamptz,
               deadline_at timestamptz)
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET plan_cache_mode = force_generic_plan AS $$
BEGIN
    RETURN QUERY
    WITH claims AS (
        SELECT c.slot, c.lane_id, c.claim_no, c.claimed_at, c.deadline_at, c.seqs AS wanted
          FROM awa.lane_claims c WHERE c.runtime_id = p_runtime AND c.claimed_at >= p_since
           AND c.jobs > 0
        UNION ALL
        SELECT c.slot, c.lane_id, c.claim_no, c.claimed_at, c.deadline_at,
               int8multirange(int8range(a.lane_seq, a.lane_seq + 1))
          FROM awa.attempts a
         CROSS JOIN LATERAL (SELECT k.* FROM awa.lane_claims k
                              WHERE k.lane_id = a.lane_id AND k.claim_no = a.claim_no OFFSET 0) c
         WHERE a.runtime_id = p_runtime AND c.seqs @> a.lane_seq AND c.claimed_at < p_since
    )
    SELECT c.lane_id, c.claim_no, s, c.claimed_at, c.deadline_at
      FROM claims c
     CROSS JOIN LATERAL unnest(c.wanted - coalesce((SELECT range_agg(x.seqs)
                                                      FROM awa.attempt_closures x
                                                     WHERE x.slot = c.slot AND x.lane_id = c.lane_id
                                                       AND x.claim_no = c.claim_no), '{}')) g
     CROSS JOIN LATERAL generate_series(lower(g), upper(g) - 1) s;
END $$;

-- Returns whether any attempt is past its deadline and may still be open.
-- index: lane_claims (runtime_id, claimed_at) and (lane_id, claim_no)
-- bound: the claims since each runtime's open_since, and the rows of awa.attempts
-- Nearly all old claims are past their deadline, so the planner expects an early match from a scan
-- of all claims. OFFSET 0 keeps it from joining that way, and the setting from scanning per row.
CREATE OR REPLACE FUNCTION awa.deadline_passed(p_now timestamptz) RETURNS boolean
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
BEGIN
    RETURN EXISTS (SELECT FROM awa.runtimes r CROSS JOIN LATERAL (
                          SELECT FROM awa.lane_claims c
                           WHERE c.runtime_id = r.id
                             AND c.claimed_at >= r.open_since - interval '1 second' AND c.jobs > 0
                             AND c.deadline_at <= p_now OFFSET 0) k
                    WHERE NOT r.settled)
        OR EXISTS (SELECT FROM awa.attempts a CROSS JOIN LATERAL (
                          SELECT FROM awa.lane_claims c
                           WHERE c.lane_id = a.lane_id AND c.claim_no = a.claim_no
                             AND c.deadline_at <= p_now OFFSET 0) k);
END $$;
