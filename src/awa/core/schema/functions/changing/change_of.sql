-- A function that gives jobs another state reads them with awa.locked_jobs, describes what becomes
-- of each with awa.change_of, and passes that to awa.apply_changes. The first two are inlined.

-- Returns locked jobs.
-- index: ready_entries (lane_id, lane_seq), deferred_jobs and finished_jobs primary keys
-- bound: the given rows
-- params: the result of awa.outside_lanes, and the positions from awa.lock_jobs_set
CREATE OR REPLACE FUNCTION awa.locked_jobs(
    p_outside bigint[], p_lanes int[] DEFAULT NULL, p_seqs bigint[] DEFAULT NULL,
    p_slots smallint[] DEFAULT NULL)
RETURNS SETOF awa.locked_job
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT r.job_id, 'lane'::text, r.slot, r.ctid, r.lane_id, r.lane_seq, 'available'::text,
           g.queue, g.priority, r.route_shard, r.attempt, r.max_attempts, r.created_at, r.run_at,
           NULL::timestamptz, NULL::timestamptz, NULL::uuid, NULL::timestamptz, r.metadata,
           r.errors, r.unique_key, r.concurrency_key, r.parent_step
      FROM (SELECT k.*, l.queue, l.priority FROM awa.spans_of(p_lanes, p_seqs, p_slots) k
              JOIN awa.lanes l USING (lane_id) OFFSET 0) g
     CROSS JOIN LATERAL (SELECT e.ctid, e.* FROM awa.ready_entries e
                          WHERE e.slot = g.slot AND e.lane_id = g.lane_id
                            AND e.lane_seq BETWEEN g.first_seq AND g.last_seq
                            AND (g.wanted IS NULL OR e.lane_seq <@ g.wanted)
                          ORDER BY e.lane_seq OFFSET 0) r
    UNION ALL
    (SELECT d.job_id, 'deferred'::text, 0::smallint, d.ctid, NULL::int, NULL::bigint, d.state,
            d.queue, d.priority, d.route_shard, d.attempt, d.max_attempts, d.created_at,
            awa.due_time(d.parent_step, d.run_at), NULL::timestamptz, NULL::timestamptz,
            d.callback_id, d.unknown_until, d.metadata, d.errors, d.unique_key, d.concurrency_key,
            d.parent_step
       FROM awa.deferred_jobs d WHERE d.job_id = ANY (p_outside) ORDER BY d.job_id)
    UNION ALL
    (SELECT f.job_id, 'finished'::text, 0::smallint, f.ctid, NULL::int, NULL::bigint, f.state,
            f.queue, f.priority, f.route_shard, f.attempt, f.max_attempts, f.created_at, f.run_at,
            f.attempted_at, f.finalized_at, NULL::uuid, NULL::timestamptz, f.metadata,
            f.errors, f.unique_key, f.concurrency_key, f.parent_step
       FROM awa.finished_jobs f WHERE f.job_id = ANY (p_outside) ORDER BY f.job_id);
END;

-- Returns one row: the change that gives a job these values, with the old ones in `before`.
-- params: the job, its new state and due time. The others are optional (null: unchanged):
--         p_metadata and p_errors are empty to remove them, and p_expires is JSON's null for that.
--         p_is_retry and p_children_at are for a workflow that has ended: see awa.resume_workflows.
--         p_before has the old values of p_attempt, p_queue, p_priority and p_errors.
-- A job that will wait has at least one attempt left. One that has a concurrency key is parked.
-- One whose last handler still runs is scheduled instead of available: see awa.make_ready.
CREATE OR REPLACE FUNCTION awa.change_of(
    j awa.locked_job, p_state text, p_run_at timestamptz, p_max_attempts int DEFAULT NULL,
    p_attempt int DEFAULT NULL, p_queue text DEFAULT NULL, p_priority int DEFAULT NULL,
    p_shard int DEFAULT NULL, p_metadata jsonb DEFAULT NULL, p_expires jsonb DEFAULT NULL,
    p_errors jsonb DEFAULT NULL, p_attempted_at timestamptz DEFAULT NULL,
    p_finalized_at timestamptz DEFAULT NULL, p_callback_id uuid DEFAULT NULL,
    p_unknown_until timestamptz DEFAULT NULL, p_is_retry boolean DEFAULT false,
    p_children_at timestamptz DEFAULT NULL, p_before jsonb DEFAULT NULL)
RETURNS SETOF awa.job_change
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT j.job_id, j.source, j.slot, j.address, j.lane_id, j.lane_seq, j.state, j.queue,
           j.unique_key, j.concurrency_key, j.parent_step, n.target, n.state,
           coalesce(p_queue, j.queue), coalesce(p_priority::smallint, j.priority),
           coalesce(p_shard::smallint, j.route_shard), coalesce(p_attempt::smallint, j.attempt),
           n.max_attempts, p_run_at, coalesce(p_attempted_at, j.attempted_at),
           coalesce(p_finalized_at, j.finalized_at), p_callback_id, p_unknown_until,
           CASE WHEN p_expires IS NULL THEN p_metadata
                ELSE coalesce(awa.with_expiry(coalesce(p_metadata, j.metadata), p_expires), '{}')
           END, p_errors, p_is_retry, p_children_at,
           CASE WHEN j.attempted_at IS NOT NULL THEN jsonb_build_object(
                         'state', j.state, 'attempted_at', j.attempted_at,
                         'finalized_at', j.finalized_at)
                WHEN j.finalized_at IS NOT NULL
                     THEN jsonb_build_object('state', j.state, 'finalized_at', j.finalized_at)
                WHEN j.callback_id IS NOT NULL OR j.unknown_until IS NOT NULL
                     THEN jsonb_strip_nulls(jsonb_build_object(
                         'state', j.state, 'callback_id', j.callback_id,
                         'unknown_until', j.unknown_until))
                ELSE jsonb_build_object('state', j.state) END
           || CASE WHEN p_run_at IS DISTINCT FROM j.run_at
                   THEN jsonb_build_object('run_at', j.run_at) ELSE '{}' END
           || CASE WHEN n.max_attempts <> j.max_attempts THEN jsonb_build_object(
                   'max_attempts', j.max_attempts, 'instead_of', n.max_attempts) ELSE '{}' END
           -- A deferred job has no position by which an undo could recognise a change.
           || CASE WHEN n.target = 'deferred' AND p_state <> 'waiting_external'
                   THEN jsonb_build_object('instead_of_run_at', coalesce(p_run_at, j.created_at))
                   ELSE '{}' END
           || CASE WHEN p_expires IS NOT NULL
                   THEN jsonb_build_object('expires', j.metadata -> '_awa_expires') ELSE '{}' END
           || coalesce(p_before, '{}')
      FROM (SELECT CASE WHEN p_state IN ('failed', 'cancelled') THEN 'finished'
                        WHEN s.state = 'available' AND j.concurrency_key IS NULL THEN 'lane'
                        ELSE 'deferred' END AS target, s.state,
                   greatest(coalesce(p_max_attempts, j.max_attempts),
                            CASE WHEN p_state IN ('available', 'scheduled', 'retryable')
                                 THEN coalesce(p_attempt, j.attempt) + 1 END)::smallint
                       AS max_attempts
              FROM (SELECT CASE WHEN p_state = 'available'
                                     AND j.job_id = ANY ((SELECT awa.delayed_jobs())::bigint[])
                                THEN 'scheduled' ELSE p_state END) s(state)) n;
END;

-- Returns the p_expires of awa.change_of for a retry, which removes a limit that will have passed.
-- A checkpoint doesn't count, because it protects only the attempt after a shutdown.
CREATE OR REPLACE FUNCTION awa.expiry_of_retry(p_metadata jsonb, p_created_at timestamptz,
                                               p_due_at timestamptz) RETURNS jsonb
LANGUAGE sql STABLE
    RETURN CASE WHEN p_metadata ? '_awa_expires'
                 AND awa.is_expired(p_metadata - '_awa_resumes', p_created_at, p_due_at)
                THEN 'null'::jsonb END;

-- Returns the results for jobs that stay as they are.
-- params: arrays of equal length: job, outcome, holder (optional)
CREATE OR REPLACE FUNCTION awa.left_alone(p_ids bigint[], p_outcomes text[],
                                          p_holders bigint[] DEFAULT NULL)
RETURNS SETOF awa.change_result
LANGUAGE sql IMMUTABLE BEGIN ATOMIC
    SELECT r.*
      FROM (SELECT unnest(p_ids), unnest(p_outcomes), unnest(p_holders)) u(id, why, holder),
           awa.not_moved(u.id, u.why, p_holder => u.holder) r;
END;

-- Returns filter_drift for the jobs that aren't eligible any more.
-- params: all jobs, and the eligible ones among them
CREATE OR REPLACE FUNCTION awa.drifted(p_ids bigint[], p_eligible bigint[])
RETURNS SETOF awa.change_result
LANGUAGE sql IMMUTABLE BEGIN ATOMIC
    SELECT r.* FROM (SELECT unnest(p_ids) EXCEPT SELECT unnest(p_eligible)) u(id),
                    awa.not_moved(u.id, 'filter_drift') r
     WHERE cardinality(p_eligible) IS DISTINCT FROM cardinality(p_ids);
END;
