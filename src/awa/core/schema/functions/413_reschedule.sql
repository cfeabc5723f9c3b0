-- Gives locked waiting jobs another due time. Jobs that are due then are available at once.
-- moves: available -> scheduled; scheduled | retryable -> the same | available
-- index: deferred_jobs primary key, then those of awa.change_jobs
-- bound: the given rows
-- params: the result of awa.lock_waiting in this transaction (null positions: deferred); the new
--         time, or the seconds by which it changes (for overdue jobs: from p_start on); the seconds
--         over which awa.spread distributes the jobs, and its other parameters
-- Returns the same as awa.change_jobs, or noop for jobs that are due at the right time already,
-- waiting_external or workflow_waiting.
CREATE OR REPLACE FUNCTION awa.reschedule_jobs(
    p_ids bigint[], p_lanes int[], p_seqs bigint[], p_slots smallint[], p_run_at timestamptz,
    p_shift_s float8, p_spread_s float8 DEFAULT NULL, p_done bigint DEFAULT 0,
    p_total bigint DEFAULT 1, p_start timestamptz DEFAULT clock_timestamp())
RETURNS TABLE (job_id bigint, outcome text, detail text, before jsonb, holder bigint,
               lane_id int, lane_seq bigint, slot smallint, attempt smallint)
LANGUAGE sql VOLATILE AS $$
    SELECT c.*
      FROM (SELECT array_agg(k.id) AS ids, array_agg(k.lane_id) AS lanes,
                   array_agg(k.lane_seq) AS seqs, array_agg(k.slot) AS slots,
                   array_agg(CASE
                       WHEN k.state = 'waiting_external'
                            THEN jsonb_build_object('skip', 'waiting_external')
                       WHEN k.state = 'scheduled' AND k.awaits
                            THEN jsonb_build_object('skip', 'workflow_waiting')
                       WHEN k.new_run_at = k.run_at AND k.state <> 'available'
                            OR k.new_run_at <= clock_timestamp() AND k.state = 'available'
                            THEN jsonb_build_object('skip', 'noop')
                       ELSE jsonb_build_object('run_at', k.new_run_at, 'state', CASE
                           WHEN k.new_run_at <= clock_timestamp() THEN 'available'
                           WHEN k.state = 'available' THEN 'scheduled' ELSE k.state END) END)
                       AS changes
              FROM (SELECT u.*, coalesce(d.state, 'available') AS state, d.run_at, d.awaits,
                           -- Clients can't read times after the year 9999.
                           least('9999-12-29Z',
                                 coalesce(p_run_at, greatest(d.run_at, p_start)
                                                    + make_interval(secs => p_shift_s))
                                 + awa.spread(p_spread_s,
                                              p_done + row_number() OVER (ORDER BY u.id) - 1,
                                              p_total)) AS new_run_at
                      FROM (SELECT unnest(p_ids), unnest(p_lanes), unnest(p_seqs), unnest(p_slots))
                           u(id, lane_id, lane_seq, slot)
                      -- Full, so that it isn't a nested loop. Each of these rows has its job.
                      FULL JOIN (SELECT x.job_id, x.state, x.run_at,
                                        jsonb_typeof(x.metadata -> '_awa_awaits') = 'object'
                                            AS awaits
                                   FROM awa.deferred_jobs x
                                  WHERE x.job_id = ANY (awa.outside_lanes(p_ids, p_lanes))
                                  ORDER BY x.job_id) d ON d.job_id = u.id) k) a
     CROSS JOIN LATERAL awa.change_jobs(a.ids, a.lanes, a.seqs, a.slots, a.changes) c;
$$;

-- Returns the delay of the n-th job when several jobs are spread evenly over a period.
-- params: seconds (null: all at the same time), the number of jobs before this one, and of all jobs
CREATE OR REPLACE FUNCTION awa.spread(p_spread_s float8, p_before bigint, p_total bigint)
    RETURNS interval
LANGUAGE sql IMMUTABLE
    RETURN make_interval(secs => coalesce(p_spread_s * p_before / greatest(p_total, 1), 0));
