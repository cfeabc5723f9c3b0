-- Returns the jobs claimed in an interval: their number by queue, and a sample with their waiting
-- times. Jobs that have left the table are found in their new place. A job claimed twice counts
-- once.
-- index: ready_entries_running, ready_entries_completed; finished_jobs (finalized_at)
-- bound: running jobs and those that ended since; the sample reads p_claims_max of them

CREATE OR REPLACE FUNCTION awa.activity_started(p_since timestamptz, p_until timestamptz,
                                                p_claims_max int, p_jobs_max int)
RETURNS TABLE (queue text, jobs bigint, kind text, weight float8, ms float8)
LANGUAGE sql VOLATILE AS $$
    WITH started AS MATERIALIZED (
        SELECT l.queue, r.kind, extract(epoch FROM r.attempted_at - r.ready_at)::float8 * 1000 AS ms
          FROM (SELECT * FROM awa.ready_entries e WHERE e.claim_id IS NOT NULL
                   AND e.closed_at IS NULL
                UNION ALL
                SELECT * FROM awa.ready_entries e WHERE e.closed_at > p_since) r
          JOIN awa.lanes l ON l.lane_id = r.lane_id
         WHERE r.attempted_at > p_since AND r.attempted_at <= p_until
        UNION ALL
        SELECT f.queue, f.kind, NULL FROM awa.finished_jobs f
         WHERE f.finalized_at > p_since AND f.attempted_at > p_since AND f.attempted_at <= p_until
    )
    SELECT s.queue, count(*), NULL::text, NULL::float8, NULL::float8 FROM started s GROUP BY s.queue
    UNION ALL
    (SELECT s.queue, NULL, s.kind, 1, s.ms FROM started s WHERE s.ms IS NOT NULL ORDER BY random()
      LIMIT p_claims_max);
$$;

-- Returns the attempts that ended in an interval: their number by queue and outcome, and a sample
-- with their run times.
-- index: ready_entries_completed; finished_jobs (finalized_at); callbacks (job_id);
--        past_places (left_at); the job ids of each table of jobs
-- bound: the attempts that ended in the interval; the sample reads p_closures_max of them
-- params: slot and p_from are unused
-- The response to a callback doesn't end an attempt. observing/activity_answered counts those, in both
-- storages.
CREATE OR REPLACE FUNCTION awa.activity_ended(
    p_slot int, p_from tid, p_since timestamptz, p_until timestamptz, p_closures_max int,
    p_jobs_max int)
RETURNS TABLE (queue text, outcome text, jobs bigint, kind text, weight float8, ms float8)
LANGUAGE sql VOLATILE AS $$
    WITH ended AS MATERIALIZED (
        SELECT l.queue, 'completed' AS outcome, r.kind,
               extract(epoch FROM r.closed_at - r.attempted_at)::float8 * 1000 AS ms
          FROM awa.ready_entries r JOIN awa.lanes l ON l.lane_id = r.lane_id
         WHERE r.closed_at > coalesce(p_since, '-infinity') AND r.closed_at <= p_until
        UNION ALL
        SELECT f.queue, CASE f.state WHEN 'completed' THEN 'recorded' ELSE f.state END, f.kind,
               extract(epoch FROM f.finalized_at - f.attempted_at)::float8 * 1000
          FROM awa.finished_jobs f
         WHERE f.attempted_at IS NOT NULL AND f.finalized_at > coalesce(p_since, '-infinity')
           AND f.finalized_at <= p_until
           AND NOT EXISTS (SELECT FROM awa.callbacks c WHERE c.job_id = f.job_id
                              AND c.applied_at = f.finalized_at OFFSET 0)
        UNION ALL
        -- A retry may be due at once, so the job can be anywhere by now.
        SELECT l.queue, 'retried', coalesce(
                   (SELECT d.kind FROM awa.deferred_jobs d WHERE d.job_id = p.job_id),
                   (SELECT r.kind FROM awa.ready_entries r WHERE r.job_id = p.job_id LIMIT 1),
                   (SELECT f.kind FROM awa.finished_jobs f WHERE f.job_id = p.job_id)),
               extract(epoch FROM p.left_at - p.claimed_at)::float8 * 1000
          FROM awa.past_places p JOIN awa.lanes l ON l.lane_id = p.lane_id
         WHERE p.outcome = 'retried'
           AND p.left_at > coalesce(p_since, '-infinity') AND p.left_at <= p_until
        UNION ALL
        SELECT l.queue, p.outcome::text, NULL, NULL
          FROM awa.past_places p JOIN awa.lanes l ON l.lane_id = p.lane_id
         WHERE p.outcome IN ('snoozed', 'waiting', 'returned')
           AND p.left_at > coalesce(p_since, '-infinity') AND p.left_at <= p_until
    )
    SELECT e.queue, e.outcome, count(*), NULL::text, NULL::float8, NULL::float8 FROM ended e
     GROUP BY 1, 2
    UNION ALL
    (SELECT e.queue, e.outcome, NULL, e.kind, 1, e.ms FROM ended e
      WHERE e.ms IS NOT NULL AND e.kind IS NOT NULL ORDER BY random() LIMIT p_closures_max);
$$;

-- Returns one slot that always has something to read.
CREATE OR REPLACE FUNCTION awa.closure_lengths() RETURNS bigint[]
LANGUAGE sql IMMUTABLE RETURN ARRAY[1::bigint];
