-- Cancels locked waiting jobs. Their callbacks have no effect any more.
-- moves: available | scheduled | retryable | waiting_external -> cancelled
-- index: ready_entries (lane_id, lane_seq), deferred_jobs primary key
-- bound: the given rows
-- params: the result of awa.lock_waiting in this transaction (null positions: deferred); a reason
--         for the jobs' errors, or null
CREATE OR REPLACE FUNCTION awa.cancel_waiting(
    p_ids bigint[], p_lanes int[], p_seqs bigint[], p_slots smallint[], p_reason text DEFAULT NULL)
RETURNS TABLE (job_id bigint)
LANGUAGE sql VOLATILE AS $$
    SELECT c.job_id FROM awa.cancel_many(p_ids, p_lanes, p_seqs, p_slots, p_reason) c;
$$;

-- Returns the error that a cancellation adds to a job.
CREATE OR REPLACE FUNCTION awa.cancel_error(p_reason text) RETURNS jsonb
LANGUAGE sql IMMUTABLE
    RETURN jsonb_build_object('error', coalesce(p_reason, 'cancelled by an operator'),
                              'kind', 'Cancelled');

-- Appends an error to a waiting job's errors. It allows one more error than the end of an attempt
-- does, so that none is dropped and an undo can restore the list.
CREATE OR REPLACE FUNCTION awa.with_operator_error(p_errors jsonb, p_error jsonb, p_attempt int,
                                                   p_at timestamptz) RETURNS jsonb
LANGUAGE sql STABLE
    RETURN awa.with_error(p_errors, p_error, p_attempt, p_at, 26);

-- Cancels running jobs. Their attempts end at once, and anything their handlers return is
-- ignored.
-- moves: running -> cancelled
-- index: ready_entries (job_id), lane_claims gist (seqs)
-- bound: the given rows
-- params: job ids, and a reason or null. Returns the jobs that were running.
CREATE OR REPLACE FUNCTION awa.cancel_running(p_ids bigint[], p_reason text DEFAULT NULL)
RETURNS TABLE (job_id bigint, lane_seq bigint, runtime_id uuid)
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off AS $$
#variable_conflict use_column
DECLARE
    active record;
    error constant jsonb := awa.cancel_error(p_reason);
BEGIN
    PERFORM awa.require_read_committed();
    PERFORM awa.begin_ring_read();
    SELECT array_agg(k.job_id) AS ids, array_agg(k.lane_id) AS lanes, array_agg(k.claim_no) AS nos,
           array_agg(k.lane_seq) AS seqs, array_agg(k.runtime_id) AS runtimes,
           array_agg(error || jsonb_build_object('runtime_id', k.runtime_id)) AS errors INTO active
      FROM awa.running_attempts(p_ids) k;
    IF active.ids IS NULL THEN RETURN; END IF;
    RETURN QUERY
    SELECT u.id, f.lane_seq, u.runtime_id
      FROM awa.finish(NULL, active.lanes, active.nos, active.seqs,
                      array_fill('cancelled'::text, ARRAY[cardinality(active.ids)]), NULL,
                      active.errors) f
      JOIN unnest(active.ids, active.seqs, active.runtimes) u(id, lane_seq, runtime_id)
        ON u.lane_seq = f.lane_seq;
    -- Tells listening workers. Others find out with their next heartbeat. NOTIFY allows 8,000
    -- bytes.
    PERFORM awa.ask_to_stop(active.seqs);
END $$;
