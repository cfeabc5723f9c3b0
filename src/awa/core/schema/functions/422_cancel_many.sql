-- Cancels locked waiting jobs, with the same result as awa.change_jobs.
-- moves: available | scheduled | retryable | waiting_external -> cancelled
-- index: ready_entries (lane_id, lane_seq)
-- bound: the given rows
-- params: as awa.cancel_waiting
-- Most jobs are in a lane, have never run and have no key. Copying them directly is much faster.
CREATE OR REPLACE FUNCTION awa.cancel_many(
    p_ids bigint[], p_lanes int[], p_seqs bigint[], p_slots smallint[], p_reason text)
RETURNS TABLE (job_id bigint, outcome text, detail text, before jsonb, holder bigint,
               lane_id int, lane_seq bigint, slot smallint, attempt smallint)
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
#variable_conflict use_column
DECLARE
    now_ constant timestamptz := clock_timestamp();
    changes constant jsonb := awa.cancellation(p_reason);
    errors_ constant jsonb := awa.with_error(NULL, changes -> 'error', 0, now_, 1);
    plain bigint[];
BEGIN
    PERFORM awa.require_read_committed();
    WITH ended AS (
        INSERT INTO awa.finished_jobs
               (job_id, created_at, run_at, finalized_at, priority, attempt, max_attempts,
                route_shard, state, queue, kind, args, tags, metadata, errors, kept_columns)
        SELECT r.job_id, r.created_at, r.run_at, now_, g.priority, r.attempt, r.max_attempts,
               r.route_shard, 'cancelled', g.queue, r.kind, r.args, r.tags, r.metadata, errors_,
               r.kept_columns
          FROM (SELECT * FROM awa.ranges_of(p_lanes, p_seqs, p_slots)
                  JOIN awa.lanes USING (lane_id) OFFSET 0) g
         CROSS JOIN LATERAL (SELECT e.* FROM awa.ready_entries e
                              WHERE e.slot = g.slot AND e.lane_id = g.lane_id
                                AND e.lane_seq BETWEEN g.first_seq AND g.last_seq
                              ORDER BY e.lane_seq OFFSET 0) r
         WHERE r.attempt = 0 AND num_nonnulls(r.errors, r.unique_key, r.concurrency_key) = 0
        RETURNING job_id
    )
    SELECT coalesce(array_agg(e.job_id), '{}') INTO plain FROM ended e;
    IF cardinality(plain) < cardinality(p_ids) THEN
        RETURN QUERY
        SELECT c.*
          FROM awa.without_jobs(p_ids, p_lanes, p_seqs, p_slots, plain) k,
               awa.change_jobs(k.ids, k.lanes, k.seqs, k.slots, ARRAY[changes]) c;
        SELECT array_agg(u.lane_id), array_agg(u.lane_seq), array_agg(u.slot)
          INTO p_lanes, p_seqs, p_slots
          FROM unnest(p_ids, p_lanes, p_seqs, p_slots) u(id, lane_id, lane_seq, slot)
         WHERE (u.id IN (SELECT unnest(plain))) IS TRUE;  -- hashed instead of joined
    END IF;
    PERFORM awa.leave_lanes(p_lanes, p_seqs, p_slots, 'cancelled');
    RETURN QUERY
    SELECT unnest(plain), 'moved', NULL::text, '{"state": "available", "error": null}'::jsonb,
           NULL::bigint, NULL::int, NULL::bigint, NULL::smallint, 0::smallint;
END $$;
