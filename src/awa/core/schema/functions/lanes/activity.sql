-- Returns the jobs claimed in an interval: their number by queue, and a sample with their waiting
-- times.
-- index: lane_claims (runtime_id, claimed_at); for the sample ready_entries (lane_id, lane_seq)
-- bound: the claims of the interval; the sample reads p_claims_max of them and p_jobs_max jobs each
CREATE OR REPLACE FUNCTION awa.activity_started(p_since timestamptz, p_until timestamptz,
                                                p_claims_max int, p_jobs_max int)
RETURNS TABLE (queue text, jobs bigint, kind text, weight float8, ms float8)
LANGUAGE plpgsql VOLATILE SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
#variable_conflict use_column
BEGIN
    RETURN QUERY
    WITH claims AS MATERIALIZED (
        SELECT c.lane_id, c.claim_no, c.slot, c.claimed_at, c.jobs, c.seqs
          FROM (SELECT r.id FROM awa.runtimes r WHERE NOT r.settled
                 UNION
                SELECT r.id FROM awa.runtimes r WHERE r.ended_at > p_since - interval '1 minute') t
         CROSS JOIN LATERAL (SELECT k.* FROM awa.lane_claims k
                              WHERE k.runtime_id = t.id AND k.claimed_at > p_since
                                AND k.claimed_at <= p_until AND k.jobs > 0 OFFSET 0) c
    ), sample AS MATERIALIZED (
        SELECT c.*, lower(c.seqs) + floor(random() * (upper(c.seqs) - lower(c.seqs)))::bigint
               AS first_seq
          FROM claims c ORDER BY random() LIMIT p_claims_max
    )
    SELECT l.queue, k.jobs, NULL::text AS kind, NULL::float8 AS weight, NULL::float8 AS ms
      FROM (SELECT c.lane_id, sum(c.jobs)::bigint AS jobs FROM claims c GROUP BY c.lane_id) k
      JOIN awa.lanes l ON l.lane_id = k.lane_id
    UNION ALL
    SELECT l.queue, NULL, r.kind, s.jobs::float8 / count(*) OVER (PARTITION BY s.lane_id,
        s.claim_no, s.slot),
           extract(epoch FROM s.claimed_at - r.ready_at)::float8 * 1000
      FROM sample s
      JOIN awa.lanes l ON l.lane_id = s.lane_id
     CROSS JOIN LATERAL (SELECT e.kind, e.ready_at FROM awa.ready_entries e
                          WHERE e.slot = s.slot AND e.lane_id = s.lane_id
                            AND e.lane_seq >= s.first_seq AND e.lane_seq < upper(s.seqs)
                            AND e.lane_seq <@ s.seqs
                          ORDER BY e.lane_seq LIMIT p_jobs_max) r;
END $$;

-- Returns the attempts of one slot that ended in an interval: their number by queue and outcome,
-- and a sample with their run times.
-- index: none, it reads the end of the slot's closures; for the sample ready_entries
--        (lane_id, lane_seq) and lane_claims (lane_id, claim_no)
-- bound: the closures after p_from; the sample reads p_closures_max of them and p_jobs_max jobs
--        each
-- params: slot, page to start from, since (null: from the beginning), until, closures_max, jobs_max
-- Closures are appended, so the newest are in the last pages and no index is needed. A session may
-- still fill an older page. Therefore the caller reads some pages again, and p_since excludes the
-- closures that it has already counted.
-- The planner expects a third of the slot instead of a few pages. It would start parallel workers,
-- which cost many times as much as the scan.
CREATE OR REPLACE FUNCTION awa.activity_ended(
    p_slot int, p_from tid, p_since timestamptz, p_until timestamptz, p_closures_max int,
    p_jobs_max int)
RETURNS TABLE (queue text, outcome text, jobs bigint, kind text, weight float8, ms float8)
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off
SET max_parallel_workers_per_gather = 0 AS $$
#variable_conflict use_column
BEGIN
    -- A closed slot rarely has anything new. Its size can't tell, because a job that ends late may
    -- fit into its last page.
    IF NOT EXISTS (SELECT FROM awa.attempt_closures x
                    WHERE x.slot = p_slot AND x.ctid >= p_from
                      AND x.closed_at > coalesce(p_since, '-infinity')) THEN
        RETURN;
    END IF;
    RETURN QUERY
    WITH ended AS MATERIALIZED (
        SELECT x.lane_id, x.claim_no, x.closed_at, x.outcome, x.jobs, x.seqs
          FROM awa.attempt_closures x
         WHERE x.slot = p_slot AND x.ctid >= p_from AND x.closed_at <= p_until
           AND (p_since IS NULL OR x.closed_at > p_since)
    ), sample AS MATERIALIZED (
        SELECT e.*, lower(e.seqs) + floor(random() * (upper(e.seqs) - lower(e.seqs)))::bigint
               AS first_seq
          FROM ended e ORDER BY random() LIMIT p_closures_max
    )
    SELECT l.queue, k.outcome::text AS outcome, k.jobs, NULL::text AS kind, NULL::float8 AS weight,
           NULL::float8 AS ms
      FROM (SELECT e.lane_id, e.outcome, sum(e.jobs)::bigint AS jobs FROM ended e
             GROUP BY e.lane_id, e.outcome) k
      JOIN awa.lanes l ON l.lane_id = k.lane_id
    UNION ALL
    SELECT l.queue, s.outcome::text, NULL, r.kind,
           s.jobs::float8 / count(*) OVER (PARTITION BY s.lane_id, s.claim_no, s.closed_at,
                                           s.outcome),
           extract(epoch FROM s.closed_at - c.claimed_at)::float8 * 1000
      FROM sample s
      JOIN awa.lanes l ON l.lane_id = s.lane_id
     CROSS JOIN LATERAL (SELECT e.kind, e.lane_seq FROM awa.ready_entries e
                          WHERE e.slot = p_slot AND e.lane_id = s.lane_id
                            AND e.lane_seq >= s.first_seq AND e.lane_seq < upper(s.seqs)
                            AND e.lane_seq <@ s.seqs
                          ORDER BY e.lane_seq LIMIT p_jobs_max) r
     CROSS JOIN LATERAL (SELECT k.claimed_at FROM awa.lane_claims k
                          WHERE k.slot = p_slot AND k.lane_id = s.lane_id
                            AND k.claim_no = s.claim_no LIMIT 1) c;
END $$;

-- Returns the size of each slot's closure table in pages. Pages that were read need not be read
-- again.
CREATE OR REPLACE FUNCTION awa.closure_lengths() RETURNS bigint[]
LANGUAGE sql VOLATILE AS $$
    SELECT ARRAY(SELECT pg_relation_size(('awa.attempt_closures_'
                                          || n)::regclass) / current_setting('block_size')::bigint
                   FROM generate_series(0, (SELECT g.slots FROM awa.ring g) - 1) n ORDER BY n);
$$;
