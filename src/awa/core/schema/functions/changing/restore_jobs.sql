-- Gives locked jobs the values that they had before a change of their state.
-- moves: available | scheduled | retryable | waiting_external | failed | cancelled -> any of them
-- index: the indexes of awa.locked_jobs, awa.take_back_children and awa.revive_jobs
-- bound: the given rows
-- params: the result of awa.lock_jobs_set in this transaction; for each job its `before`, and
--         optionally when its children are retried, if it is a workflow
-- Returns the same as awa.revive_jobs, or children_started.
CREATE OR REPLACE FUNCTION awa.restore_jobs(
    p_ids bigint[], p_lanes int[], p_seqs bigint[], p_slots smallint[], p_befores jsonb[],
    p_children_at timestamptz[] DEFAULT NULL)
RETURNS SETOF awa.change_result
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
    now_ constant timestamptz := clock_timestamp();
    started constant bigint[] := awa.take_back_retries(p_ids, p_befores);
    taken record := awa.without_jobs(p_ids, p_lanes, p_seqs, p_slots, started);
    outside constant bigint[] := awa.outside_lanes(taken.ids, taken.lanes);
    k record;
BEGIN
    SELECT array_agg(c) AS changes,
           array_agg(j.job_id) FILTER (WHERE u.before -> 'dlq' <> 'null') AS letter_ids,
           array_agg(u.before -> 'dlq') FILTER (WHERE u.before -> 'dlq' <> 'null') AS letters
      INTO k
      -- A full join is never a nested loop, however few rows the planner expects.
      FROM awa.locked_jobs(outside, taken.lanes, taken.seqs, taken.slots) j
      FULL JOIN (SELECT unnest(p_ids), unnest(p_befores), unnest(p_children_at))
                u(id, before, children_at) ON u.id = j.job_id
     CROSS JOIN LATERAL awa.restoration_of(j, u.before, u.children_at, now_) c
     WHERE coalesce(j.job_id, 0) > 0;
    RETURN QUERY
    SELECT * FROM awa.left_alone(started, ARRAY(SELECT 'children_started' FROM unnest(started)))
    UNION ALL SELECT * FROM awa.revive_jobs(k.changes);
    IF k.letters IS NOT NULL THEN PERFORM awa.add_letters(k.letter_ids, k.letters); END IF;
END $$;

-- Returns the old values of a job that becomes a dead letter, or stops being one.
-- index: dlq_entries primary key
-- params: the job's id and attempt; whether it will be a dead letter
CREATE OR REPLACE FUNCTION awa.letter_before(p_id bigint, p_attempt int, p_will_be boolean)
RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN jsonb_build_object('attempt', p_attempt) || coalesce(
        (SELECT jsonb_build_object('dlq', jsonb_build_object('reason', q.reason, 'at', q.dlq_at))
           FROM awa.dlq_entries q WHERE q.job_id = p_id),
        CASE WHEN p_will_be THEN '{"dlq": null}'::jsonb ELSE '{}' END);
END $$;

-- Returns one row: the change that gives a job the values of a `before`. Its `error` is null if the
-- last error has to go. An ended job that keeps this error is retried.
CREATE OR REPLACE FUNCTION awa.restoration_of(j awa.locked_job, p_before jsonb,
                                              p_children_at timestamptz, p_now timestamptz)
RETURNS SETOF awa.job_change
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT c.*
      FROM (SELECT coalesce(p_before ->> 'state', j.state) AS state, p_before -> 'error' AS error,
                   -- Release 2.0 has stored the sort keys of children among these values.
                   awa.due_time(j.parent_step, CASE WHEN p_before ? 'run_at'
                       THEN (p_before ->> 'run_at')::timestamptz ELSE j.run_at END) AS run_at,
                   p_before ->> 'queue' AS queue,
                   (p_before ->> 'max_attempts')::int AS max_attempts OFFSET 0) b
     CROSS JOIN LATERAL (SELECT j.source = 'finished' AND b.error IS NULL
                                AND b.state NOT IN ('failed', 'cancelled') AS is_retry,
                                CASE WHEN b.queue IS NOT NULL THEN awa.route_before(
                                    j.queue, j.priority, j.route_shard, j.metadata) END AS route) r
     CROSS JOIN LATERAL awa.change_of(
           j, b.state, b.run_at, b.max_attempts, p_attempt => (p_before ->> 'attempt')::int,
           p_queue => b.queue, p_priority => (p_before ->> 'priority')::int,
           p_shard => (p_before ->> 'shard')::int,
           p_metadata => CASE WHEN b.queue IS NOT NULL
               THEN coalesce(awa.restored_metadata(j.metadata, p_before), '{}') END,
           p_expires => coalesce(p_before -> 'expires', CASE WHEN r.is_retry THEN
               awa.expiry_of_retry(j.metadata, j.created_at, greatest(p_now, b.run_at)) END),
           p_errors => CASE WHEN b.error = 'null' THEN j.errors - -1 WHEN b.error IS NOT NULL
               THEN awa.with_operator_error(j.errors, b.error, j.attempt, p_now) END,
           p_attempted_at => (p_before ->> 'attempted_at')::timestamptz,
           p_finalized_at => (p_before ->> 'finalized_at')::timestamptz,
           p_callback_id => (p_before ->> 'callback_id')::uuid,
           p_unknown_until => (p_before ->> 'unknown_until')::timestamptz,
           p_is_retry => r.is_retry, p_children_at => p_children_at,
           p_before => CASE WHEN b.error IS NOT NULL THEN jsonb_build_object(
                                'error', CASE WHEN b.error = 'null' THEN j.errors -> -1 END)
               WHEN p_before ? 'dlq'
               THEN awa.letter_before(j.job_id, j.attempt, p_before -> 'dlq' <> 'null')
                    || coalesce(r.route, '{}')
               ELSE r.route END) c;
END;
