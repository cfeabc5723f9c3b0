-- Cancels locked waiting jobs. Every result is moved.
-- moves: available | scheduled | retryable | waiting_external -> cancelled
-- index: the indexes of awa.locked_jobs and awa.apply_changes
-- bound: the given rows
-- params: as awa.cancel_waiting
-- Most jobs are in a lane, have never run and have no key. Copying them directly is much faster.
CREATE OR REPLACE FUNCTION awa.cancel_many(
    p_ids bigint[], p_lanes int[], p_seqs bigint[], p_slots smallint[], p_reason text)
RETURNS SETOF awa.change_result
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
#variable_conflict use_column
DECLARE
    now_ constant timestamptz := clock_timestamp();
    error constant jsonb := awa.cancel_error(p_reason);
    errors_ constant jsonb := awa.with_operator_error(NULL, error, 0, now_);
    plain bigint[];
    rest record;
BEGIN
    PERFORM awa.require_read_committed();
    WITH ended AS (
        INSERT INTO awa.finished_jobs
               (job_id, created_at, run_at, finalized_at, priority, attempt, max_attempts,
                route_shard, state, queue, kind, args, tags, metadata, errors, kept_columns)
        SELECT r.job_id, r.created_at, r.run_at, now_, g.priority, r.attempt, r.max_attempts,
               r.route_shard, 'cancelled', g.queue, r.kind, r.args, r.tags, r.metadata, errors_,
               r.kept_columns
          FROM (SELECT * FROM awa.spans_of(p_lanes, p_seqs, p_slots)
                  JOIN awa.lanes USING (lane_id) OFFSET 0) g
         CROSS JOIN LATERAL (SELECT e.* FROM awa.ready_entries e
                              WHERE e.slot = g.slot AND e.lane_id = g.lane_id
                                AND e.lane_seq BETWEEN g.first_seq AND g.last_seq
                                AND (g.wanted IS NULL OR e.lane_seq <@ g.wanted)
                              ORDER BY e.lane_seq OFFSET 0) r
         WHERE r.attempt = 0 AND num_nonnulls(r.errors, r.unique_key, r.concurrency_key) = 0
        RETURNING job_id
    )
    SELECT coalesce(array_agg(e.job_id), '{}') INTO plain FROM ended e;
    IF cardinality(plain) < cardinality(p_ids) THEN
        rest := awa.without_jobs(p_ids, p_lanes, p_seqs, p_slots, plain);
        rest.ids := awa.outside_lanes(rest.ids, rest.lanes);
        RETURN QUERY SELECT * FROM awa.apply_changes(ARRAY(
            SELECT c FROM awa.locked_jobs(rest.ids, rest.lanes, rest.seqs, rest.slots) j,
                   awa.change_of(j, 'cancelled', j.run_at, p_before => '{"error": null}',
                                 p_errors => awa.with_operator_error(j.errors, error, j.attempt,
                                                                     now_)) c));
        SELECT array_agg(u.lane_id), array_agg(u.lane_seq), array_agg(u.slot)
          INTO p_lanes, p_seqs, p_slots
          FROM unnest(p_ids, p_lanes, p_seqs, p_slots) u(id, lane_id, lane_seq, slot)
         WHERE (u.id IN (SELECT unnest(plain))) IS TRUE;  -- hashed instead of joined
    END IF;
    PERFORM awa.leave_lanes(p_lanes, p_seqs, p_slots, 'cancelled');
    RETURN QUERY
    SELECT r.* FROM (SELECT unnest(plain)) u(id), awa.moved(
           u.id, '{"state": "available", "error": null}', p_attempt => 0::smallint) r;
END $$;
