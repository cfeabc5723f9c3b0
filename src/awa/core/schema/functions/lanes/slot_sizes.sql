-- Returns the size of each slot on disk in bytes, slot 0 first.

CREATE OR REPLACE FUNCTION awa.slot_bytes() RETURNS bigint[]
LANGUAGE sql VOLATILE AS $$
    SELECT ARRAY(SELECT (SELECT sum(pg_total_relation_size(('awa.' || t || '_'
                                                            || s)::regclass))::bigint
                           FROM unnest(ARRAY['ready_entries', 'ready_tombstones', 'lane_claims',
                                             'attempt_closures']) t)
                   FROM generate_series(0, (SELECT g.slots FROM awa.ring g) - 1) s ORDER BY s);
$$;

-- Returns how many completed jobs each queue still keeps.
-- bound: reads all closures and finished jobs
CREATE OR REPLACE FUNCTION awa.completed_kept() RETURNS TABLE (queue text, jobs bigint)
LANGUAGE sql VOLATILE AS $$
    SELECT d.queue, sum(d.jobs)::bigint
      FROM (SELECT l.queue, k.jobs
              FROM (SELECT x.lane_id, sum(x.jobs) AS jobs FROM awa.attempt_closures x
                     WHERE x.outcome = 'completed' GROUP BY 1) k
              JOIN awa.lanes l ON l.lane_id = k.lane_id
            UNION ALL
            -- Completed jobs with a row of their own, which may outlive the closure.
            SELECT f.queue, count(*) FROM awa.finished_jobs f WHERE f.state = 'completed'
             GROUP BY 1) d
     GROUP BY 1;
$$;

-- Returns about p_rows of the completed jobs in some lanes. weight is the number of jobs that a row
-- stands for. If jobs may have been left out, there is also a row of nulls.
-- index: ready_entries (lane_id, lane_seq)
-- bound: p_rows jobs, and a page of closures for every 25 of them
CREATE OR REPLACE FUNCTION awa.completed_sample(p_lanes int[], p_rows int)
RETURNS TABLE (id bigint, kind text, lane_id int, attempt int, args json, tags text[], errors jsonb,
               run_at timestamptz, created_at timestamptz, finalized_at timestamptz, weight float8)
LANGUAGE sql VOLATILE AS $$
    WITH pages AS MATERIALIZED (
        SELECT least(1, (p_rows / 25 + 1) / greatest(1, sum(n)))::float8 AS share
          FROM unnest(awa.closure_lengths()) n
    ), closures AS MATERIALIZED (
        SELECT x.slot, x.lane_id, x.seqs, x.jobs, x.closed_at, p.weight,
               sum(x.jobs) OVER (ORDER BY hashint8(lower(x.seqs)) ROWS UNBOUNDED PRECEDING) AS upto,
               (sum(x.jobs) OVER () - 1) / p_rows + 1 AS step
          FROM generate_series(0, (SELECT g.slots FROM awa.ring g) - 1) s(slot)
         CROSS JOIN awa.sample_pages(('awa.attempt_closures_' || s.slot)::regclass,
                                     (SELECT share FROM pages)) p
         CROSS JOIN LATERAL (
               SELECT * FROM awa.attempt_closures k
                WHERE k.slot = s.slot AND k.ctid >= p.first AND k.ctid < p.past OFFSET 0) x
         WHERE x.outcome = 'completed' AND x.lane_id = ANY (p_lanes)
    )
    SELECT r.job_id, r.kind, r.lane_id, r.attempt + 1, r.args, coalesce(r.tags, '{}'),
           coalesce(r.errors, '[]'), coalesce(r.run_at, r.created_at), r.created_at,
           c.closed_at, c.step * c.weight
      FROM (SELECT *, upto / step - (upto - jobs) / step AS quota FROM closures) c
     CROSS JOIN LATERAL (
           SELECT e.* FROM awa.ready_entries e
            WHERE e.slot = c.slot AND e.lane_id = c.lane_id AND e.lane_seq <@ c.seqs
              -- The offset varies, so that periodic producers don't bias the sample.
              AND e.lane_seq >= lower(c.seqs) + abs(hashint8(c.upto) % (c.jobs - c.quota + 1))
              AND e.lane_seq < upper(c.seqs)
            ORDER BY e.lane_seq LIMIT c.quota) r
     WHERE c.quota > 0
    UNION ALL
    SELECT NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL
      FROM pages WHERE share < 1;
$$;
