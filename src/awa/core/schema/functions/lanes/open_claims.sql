-- Reads the claims that haven't been checked yet. Returns for each lane the last claim read, the
-- number of claims read, and the claims that have open attempts.
-- index: lane_claims and attempt_closures (lane_id, claim_no)
-- bound: p_limit claims; two probes per used lane
-- A lane's claims commit in the order of their numbers, so none is missed, whatever its time says.
CREATE OR REPLACE FUNCTION awa.unchecked_claims(p_limit int)
RETURNS TABLE (lane_id int, claim_no bigint, claims bigint, open_nos bigint[])
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
#variable_conflict use_column
BEGIN
    RETURN QUERY
    WITH spans AS MATERIALIZED (
        SELECT l.lane_id, f.claim_no AS first_no, h.claim_no AS last_no,
               p_limit - coalesce(sum(h.claim_no - f.claim_no + 1) OVER (
                   ORDER BY l.lane_id ROWS UNBOUNDED PRECEDING EXCLUDE CURRENT ROW), 0)::bigint
                   AS room
          FROM awa.used_lanes() l(lane_id) LEFT JOIN awa.checked_claims k ON k.lane_id = l.lane_id
         CROSS JOIN LATERAL (SELECT c.lane_id, c.claim_no FROM awa.lane_claims c
                              WHERE c.lane_id = l.lane_id
                                AND c.claim_no > coalesce(k.claim_no, 0)
                              ORDER BY c.claim_no LIMIT 1) f
         CROSS JOIN LATERAL (SELECT c.claim_no FROM awa.lane_claims c WHERE c.lane_id = f.lane_id
                              ORDER BY c.claim_no DESC LIMIT 1) h
    )
    SELECT s.lane_id, s.last_no, s.last_no - s.first_no + 1, ARRAY(
               SELECT u.claim_no
                 FROM (SELECT c.claim_no, c.jobs FROM awa.lane_claims c
                        WHERE c.lane_id = s.lane_id AND c.claim_no BETWEEN s.first_no AND s.last_no
                       UNION ALL
                       SELECT x.claim_no, -x.jobs FROM awa.attempt_closures x
                        WHERE x.lane_id = s.lane_id
                          AND x.claim_no BETWEEN s.first_no AND s.last_no) u
                GROUP BY u.claim_no HAVING sum(u.jobs) > 0)
      FROM (SELECT p.lane_id, p.first_no, least(p.last_no, p.first_no + p.room - 1) AS last_no
              FROM spans p WHERE p.room > 0) s;
END $$;

-- Returns the open attempts of all checked claims and of up to p_unchecked_max other claims,
-- regardless of what their runtimes report.
-- index: lane_claims and attempt_closures (lane_id, claim_no)
-- bound: the claims that were open at the last check, and as awa.unchecked_claims
CREATE OR REPLACE FUNCTION awa.all_open_attempts(p_unchecked_max int)
RETURNS TABLE (runtime_id uuid, lane_id int, claim_no bigint, lane_seq bigint,
               claimed_at timestamptz)
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
#variable_conflict use_column
BEGIN
    RETURN QUERY
    SELECT c.runtime_id, c.lane_id, c.claim_no, s, c.claimed_at
      FROM (SELECT k.lane_id, unnest(k.open_nos) AS claim_no FROM awa.checked_claims k
            UNION
            SELECT u.lane_id, unnest(u.open_nos) FROM awa.unchecked_claims(p_unchecked_max) u
             WHERE p_unchecked_max > 0) o
     CROSS JOIN LATERAL (SELECT k.* FROM awa.lane_claims k
                          WHERE k.lane_id = o.lane_id AND k.claim_no = o.claim_no OFFSET 0) c
     CROSS JOIN LATERAL unnest(c.seqs - coalesce((SELECT range_agg(x.seqs)
                                                    FROM awa.attempt_closures x
                                                   WHERE x.slot = c.slot AND x.lane_id = c.lane_id
                                                     AND x.claim_no = c.claim_no), '{}')) g
     CROSS JOIN LATERAL generate_series(lower(g), upper(g) - 1) s;
END $$;

-- Checks up to p_limit more claims, and forgets those that have been closed. Returns how many it
-- has read. So each claim is read once, and only open ones are read again.
-- index: as awa.all_open_attempts
-- bound: as awa.all_open_attempts
CREATE OR REPLACE FUNCTION awa.check_claims(p_limit int) RETURNS int
LANGUAGE plpgsql VOLATILE SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    claims_read int;
BEGIN
    WITH still_open AS MATERIALIZED (
        SELECT o.lane_id, array_agg(DISTINCT o.claim_no) AS open_nos
          FROM awa.all_open_attempts(0) o GROUP BY o.lane_id
    )
    UPDATE awa.checked_claims k SET open_nos = coalesce(s.open_nos, '{}')
      FROM awa.checked_claims b LEFT JOIN still_open s ON s.lane_id = b.lane_id
     WHERE b.lane_id = k.lane_id
       AND cardinality(k.open_nos) > coalesce(cardinality(s.open_nos), 0);

    WITH unchecked AS MATERIALIZED (
        SELECT * FROM awa.unchecked_claims(p_limit)
    ), stored AS (
        INSERT INTO awa.checked_claims AS k
        SELECT m.lane_id, m.claim_no, m.open_nos FROM unchecked m
        ON CONFLICT (lane_id) DO UPDATE
           SET claim_no = excluded.claim_no, open_nos = k.open_nos || excluded.open_nos
    )
    SELECT coalesce(sum(m.claims), 0)::int INTO claims_read FROM unchecked m;
    RETURN claims_read;
END $$;
