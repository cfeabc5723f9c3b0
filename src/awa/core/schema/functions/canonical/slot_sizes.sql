-- Returns the size of the only slot on disk in bytes.

CREATE OR REPLACE FUNCTION awa.slot_bytes() RETURNS bigint[]
LANGUAGE sql VOLATILE RETURN ARRAY[pg_total_relation_size('awa.ready_entries')];

-- Returns how many completed jobs each queue still keeps.
-- bound: counts their rows
CREATE OR REPLACE FUNCTION awa.completed_kept() RETURNS TABLE (queue text, jobs bigint)
LANGUAGE sql VOLATILE AS $$
    SELECT k.queue, sum(k.jobs)::bigint
      FROM (SELECT l.queue, count(*) AS jobs FROM awa.ready_entries r
              JOIN awa.lanes l ON l.lane_id = r.lane_id
             WHERE r.closed_at IS NOT NULL GROUP BY 1
            UNION ALL
            SELECT f.queue, count(*) FROM awa.finished_jobs f WHERE f.state = 'completed'
             GROUP BY 1) k
     GROUP BY 1;
$$;

-- Returns about p_rows of the completed jobs in some lanes. weight is the number of jobs that a row
-- stands for. If jobs may have been left out, there is also a row of nulls.
-- index: ready_entries_completed
-- bound: about p_rows rows
CREATE OR REPLACE FUNCTION awa.completed_sample(p_lanes int[], p_rows int)
RETURNS TABLE (id bigint, kind text, lane_id int, attempt int, args json, tags text[], errors jsonb,
               run_at timestamptz, created_at timestamptz, finalized_at timestamptz, weight float8)
LANGUAGE sql VOLATILE AS $$
    WITH pages AS MATERIALIZED (
        SELECT CASE WHEN EXISTS (SELECT FROM awa.ready_entries WHERE closed_at IS NOT NULL
                                 OFFSET p_rows)
                    THEN awa.sample_share('awa.ready_entries', p_rows) ELSE 1 END AS share
    )
    SELECT r.job_id, r.kind, r.lane_id, r.attempt + 1, r.args, coalesce(r.tags, '{}'),
           coalesce(r.errors, '[]'), coalesce(r.run_at, r.created_at), r.created_at,
           r.closed_at, r.weight
      FROM pages p CROSS JOIN LATERAL (
           SELECT *, 1::float8 AS weight FROM awa.ready_entries
            WHERE p.share = 1 AND closed_at IS NOT NULL
           UNION ALL
           SELECT e.*, s.weight
             FROM awa.sample_pages('awa.ready_entries', p.share) s CROSS JOIN LATERAL (
                  SELECT * FROM awa.ready_entries
                   WHERE ctid >= s.first AND ctid < s.past OFFSET 0) e
            WHERE p.share < 1 AND e.closed_at IS NOT NULL OFFSET 0) r
     WHERE r.lane_id = ANY (p_lanes)
    UNION ALL
    SELECT NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL
      FROM pages WHERE share < 1;
$$;
