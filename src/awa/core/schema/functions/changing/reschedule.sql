-- Gives locked waiting jobs another due time. Jobs that are due then are available at once.
-- moves: available -> scheduled; scheduled | retryable -> the same | available
-- index: the indexes of awa.locked_jobs and awa.apply_changes
-- bound: the given rows
-- params: the result of awa.lock_waiting in this transaction (null positions: deferred); the new
--         time, or the seconds by which it changes (for overdue jobs: from p_start on); the seconds
--         over which awa.spread distributes the jobs, and its other parameters
-- Returns moved, waiting_external, workflow_waiting, or noop if a job is due at the right time.
CREATE OR REPLACE FUNCTION awa.reschedule_jobs(
    p_ids bigint[], p_lanes int[], p_seqs bigint[], p_slots smallint[], p_run_at timestamptz,
    p_shift_s float8, p_spread_s float8 DEFAULT NULL, p_done bigint DEFAULT 0,
    p_total bigint DEFAULT 1, p_start timestamptz DEFAULT clock_timestamp())
RETURNS SETOF awa.change_result
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
    now_ constant timestamptz := clock_timestamp();
    outside constant bigint[] := awa.outside_lanes(p_ids, p_lanes);
    in_order constant bigint[] := awa.spread_order(p_ids, p_spread_s);
    k record;
BEGIN
    SELECT array_agg(c) FILTER (WHERE n.why IS NULL) AS changes,
           array_agg(j.job_id) FILTER (WHERE n.why IS NOT NULL) AS ids,
           array_agg(n.why) FILTER (WHERE n.why IS NOT NULL) AS whys,
           bool_or(j.parent_step IS NOT NULL) AS has_children INTO k
      FROM awa.locked_jobs(outside, p_lanes, p_seqs, p_slots) j
     CROSS JOIN LATERAL (
           SELECT t.run_at,
                  CASE WHEN t.run_at <= now_ THEN 'available'
                       WHEN j.state = 'available' THEN 'scheduled' ELSE j.state END AS state,
                  CASE WHEN j.state = 'waiting_external' THEN 'waiting_external'
                       WHEN j.state = 'scheduled'
                            AND jsonb_typeof(j.metadata -> '_awa_awaits') = 'object'
                            THEN 'workflow_waiting'
                       WHEN t.run_at = j.run_at AND j.state <> 'available'
                            OR t.run_at <= now_ AND j.state = 'available' THEN 'noop' END AS why
             -- Clients can't read times after the year 9999.
             FROM (SELECT least('9999-12-29Z', coalesce(
                       p_run_at,
                       greatest(CASE j.source WHEN 'deferred' THEN j.run_at END, p_start)
                           + make_interval(secs => p_shift_s))
                       + awa.spread(p_spread_s, p_done + width_bucket(j.job_id, in_order) - 1,
                                    p_total)) AS run_at OFFSET 0) t OFFSET 0) n
     CROSS JOIN LATERAL awa.change_of(j, n.state, n.run_at) c;
    IF k.has_children THEN k.changes := awa.keep_to_windows(k.changes); END IF;
    RETURN QUERY SELECT * FROM awa.left_alone(k.ids, k.whys)
       UNION ALL SELECT * FROM awa.apply_changes(k.changes);
END $$;

-- Returns the ids in the order in which they are spread, for width_bucket. Null without a spread.
CREATE OR REPLACE FUNCTION awa.spread_order(p_ids bigint[], p_spread_s float8) RETURNS bigint[]
LANGUAGE sql IMMUTABLE
    RETURN CASE WHEN p_spread_s > 0 THEN ARRAY(SELECT unnest(p_ids) ORDER BY 1) END;

-- Returns the delay of the n-th job when several jobs are spread evenly over a period.
-- params: seconds (null: all at the same time), the number of jobs before this one, and of all jobs
CREATE OR REPLACE FUNCTION awa.spread(p_spread_s float8, p_before bigint, p_total bigint)
    RETURNS interval
LANGUAGE sql IMMUTABLE
    RETURN make_interval(secs => coalesce(p_spread_s * p_before / greatest(p_total, 1), 0));
