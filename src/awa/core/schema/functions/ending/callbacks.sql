-- Registers a callback for a running attempt. Returns nothing if the runtime no longer owns the
-- attempt.
-- index: lane_claims (lane_id, claim_no), attempt_closures (lane_id, claim_no), ready_entries
--        (lane_id, lane_seq)
-- params: runtime, attempt (lane, claim_no, lane_seq), seconds until the timeout
-- Awa's workers choose the ID in the setting awa.callback_id, so that they can repeat the call.
-- No lock is needed: if the attempt ends at this moment, every response is rejected as 'over'.
CREATE OR REPLACE FUNCTION awa.register_callback(
    p_runtime uuid, p_lane int, p_claim_no bigint, p_seq bigint, p_timeout_s float8)
RETURNS TABLE (callback_id uuid, registered_at timestamptz, expires_at timestamptz)
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off AS $$
#variable_conflict use_column
DECLARE
    chosen_id constant uuid := nullif(current_setting('awa.callback_id', true), '')::uuid;
    now_ constant timestamptz := clock_timestamp();
BEGIN
    PERFORM awa.require_read_committed();
    IF p_timeout_s IS NULL OR NOT p_timeout_s BETWEEN 0.001 AND 315360000 THEN
        RAISE EXCEPTION 'the timeout must be between 0.001 and 315360000 seconds, got %',
            coalesce(p_timeout_s::text, 'null')
            USING ERRCODE = '22023';
    END IF;
    PERFORM awa.begin_ring_read();
    RETURN QUERY
    INSERT INTO awa.callbacks AS c
           (job_id, lane_seq, claim_no, lane_id, attempt, queue, kind, attempted_at, registered_at,
            timeout_s, expires_at, callback_id)
    SELECT r.job_id, r.lane_seq, o.claim_no, o.lane_id, r.attempt + 1, l.queue, r.kind,
           o.claimed_at, now_, p_timeout_s,
           now_ + make_interval(secs => p_timeout_s), coalesce(chosen_id, gen_random_uuid())
      FROM awa.own_positions(p_runtime, ARRAY[p_lane], ARRAY[p_claim_no], ARRAY[p_seq]) o
      -- The range condition and ORDER BY force an index scan, as in awa.finish_with_outcomes.
     CROSS JOIN LATERAL (SELECT e.* FROM awa.ready_entries e
                          WHERE e.slot = o.slot AND e.lane_id = o.lane_id
                            AND e.lane_seq >= p_seq AND e.lane_seq < p_seq + 1
                          ORDER BY e.lane_seq LIMIT 1) r
      JOIN awa.lanes l ON l.lane_id = o.lane_id
    ON CONFLICT (callback_id) DO UPDATE SET expires_at = excluded.expires_at
     WHERE c.lane_seq = excluded.lane_seq
    RETURNING c.callback_id, c.registered_at, c.expires_at;
END $$;

-- Locks callbacks in key order. Everything that decides about a callback does this first.
-- index: callbacks primary key
-- bound: the given rows
CREATE OR REPLACE FUNCTION awa.lock_callbacks(p_ids uuid[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    PERFORM FROM awa.callbacks c WHERE c.callback_id = ANY (p_ids)
        ORDER BY c.callback_id FOR UPDATE;
END $$;

-- Records the response to a callback, once, and returns its effect.
-- moves: waiting_external -> completed | failed | retryable | available
-- index: callbacks and deferred_jobs primary keys, lane_claims (lane_id, claim_no),
--        attempt_closures (lane_id, claim_no)
-- bound: one job; waits up to 5 s for its lock
-- params: callback; complete, fail, retry, resume, heartbeat or time_out; payload (any JSON, or
--         null); error (a JSON object, or null); actor; for a heartbeat the seconds until the
--         timeout (null: as before). The outcome is
--         - applied: the job now has job_state;
--         - recorded: the attempt still runs and will find the response, or the job is cancelled
--           and gets it if it is restored;
--         - extended: the timeout has moved;
--         - resolved: there was a response before;
--         - over: the job no longer waits for it;
--         - late: after expires_at by the database's clock; the leader ends the wait soon;
--         - early: a time_out before its time;
--         - not_found.
-- The first to lock the callback decides: a response, the timeout, or the handler that begins to
-- wait. The job's place is read in new statements after the lock.
CREATE OR REPLACE FUNCTION awa.resolve_callback(
    p_id uuid, p_resolution text, p_payload jsonb DEFAULT NULL, p_error jsonb DEFAULT NULL,
    p_by text DEFAULT NULL,
    p_timeout_s float8 DEFAULT NULL)
RETURNS TABLE (outcome text, job_id bigint, job_state text, resolution text,
               resolved_at timestamptz, resolved_by text,
               expires_at timestamptz)
LANGUAGE plpgsql VOLATILE SET lock_timeout = '5s' SET enable_seqscan = off AS $$
#variable_conflict use_column
DECLARE
    own_txid constant xid8 := pg_current_xact_id();
    c awa.callbacks;
    is_waiting boolean;
    decision text;
    state_ text;
BEGIN
    PERFORM awa.require_read_committed();
    PERFORM awa.check_response(p_resolution, p_payload, p_error, p_timeout_s);
    PERFORM awa.lock_callbacks(ARRAY[p_id]);
    PERFORM awa.pause_point('callback.after_lock');
    SELECT k.* INTO c FROM awa.callbacks k WHERE k.callback_id = p_id;
    IF c.callback_id IS NULL THEN
        RETURN QUERY SELECT 'not_found', NULL::bigint, NULL::text, NULL::text, NULL::timestamptz,
                            NULL::text, NULL::timestamptz;
        RETURN;
    END IF;
    IF c.resolution IS NULL THEN
        -- Waits for a concurrent cancel, after which there is no waiting job.
        PERFORM FROM awa.deferred_jobs d WHERE d.job_id = c.job_id
            AND d.callback_id = p_id FOR UPDATE;
        is_waiting := FOUND;
        PERFORM awa.pause_point('callback.after_job');
        decision := CASE WHEN NOT (is_waiting OR awa.attempt_is_open(c) OR awa.may_wait_again(c))
                          THEN 'over'
                     WHEN p_resolution = 'time_out' AND c.expires_at > clock_timestamp()
                          THEN 'early'
                     WHEN p_resolution <> 'time_out' AND c.expires_at <= clock_timestamp()
                          THEN 'late'
                     WHEN p_resolution = 'heartbeat' THEN 'extended'
                     WHEN is_waiting THEN 'applied' ELSE 'recorded' END;
    END IF;
    IF decision = 'extended' THEN
        c := awa.extend_callback(p_id, p_timeout_s);
    ELSIF decision IN ('applied', 'recorded') THEN
        UPDATE awa.callbacks k SET resolution = p_resolution, payload = p_payload, error = p_error,
               resolved_at = clock_timestamp(), resolved_by = p_by
         WHERE k.callback_id = p_id RETURNING k.* INTO c;
    END IF;
    IF decision = 'applied' THEN
        SELECT a.state INTO state_ FROM awa.apply_callbacks(own_txid, ARRAY[p_id]) a;
    ELSIF decision = 'recorded' THEN
        PERFORM awa.notify_or_forward(
            'awa_control', json_build_object('callbacks', json_build_array(p_id))::text);
    END IF;
    RETURN QUERY SELECT coalesce(decision, 'resolved'), c.job_id,
                        coalesce(state_, (SELECT j.state FROM awa.find_job(c.job_id) j)),
                        c.resolution, c.resolved_at, c.resolved_by, c.expires_at;
END $$;

-- Raises an error for an invalid response to a callback.
CREATE OR REPLACE FUNCTION awa.check_response(
    p_resolution text, p_payload jsonb, p_error jsonb, p_timeout_s float8) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    IF p_resolution IS NULL OR p_resolution NOT IN ('complete', 'fail', 'retry', 'resume',
                                                    'heartbeat', 'time_out') THEN
        RAISE EXCEPTION 'the action must be complete, fail, retry, resume or heartbeat, got %',
            coalesce(quote_literal(p_resolution), 'null') USING ERRCODE = '22023';
    ELSIF jsonb_path_exists(jsonb_build_array(p_payload, p_error), '$.**{250}') THEN
        -- The payload becomes part of the job's metadata, see awa.is_valid_metadata.
        RAISE EXCEPTION 'the payload of a callback must not be nested more than 250 levels deep'
            USING ERRCODE = '22023';
    ELSIF greatest(octet_length(p_payload::text), octet_length(p_error::text)) > 2097152 THEN
        RAISE EXCEPTION 'the payload and the error of a callback may each have at most 2 MiB'
            USING ERRCODE = '22023', HINT = 'Store the document elsewhere, and send where it is.';
    ELSIF p_timeout_s IS NOT NULL AND NOT p_timeout_s BETWEEN 0.001 AND 315360000 THEN
        RAISE EXCEPTION 'the timeout must be between 0.001 and 315360000 seconds, got %',
            p_timeout_s USING ERRCODE = '22023';
    END IF;
END $$;

-- Moves the timeout of a locked callback and of its job, and returns the callback.
-- index: callbacks and deferred_jobs primary keys
CREATE OR REPLACE FUNCTION awa.extend_callback(p_id uuid, p_timeout_s float8) RETURNS awa.callbacks
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    c awa.callbacks;
BEGIN
    UPDATE awa.callbacks k SET timeout_s = coalesce(p_timeout_s, k.timeout_s),
           expires_at = clock_timestamp() + make_interval(secs => coalesce(p_timeout_s,
               k.timeout_s))
     WHERE k.callback_id = p_id RETURNING k.* INTO c;
    UPDATE awa.deferred_jobs d SET run_at = c.expires_at WHERE d.job_id = c.job_id
        AND d.callback_id = p_id;
    RETURN c;
END $$;

-- Returns whether the attempt that registered a callback is still running. VOLATILE, so that it
-- sees what is committed now. Keeps no lock.
-- index: lane_claims (lane_id, claim_no), attempt_closures (lane_id, claim_no)
CREATE OR REPLACE FUNCTION awa.attempt_is_open(p_callback awa.callbacks) RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    is_open boolean;
BEGIN
    PERFORM awa.begin_ring_read();
    is_open := EXISTS (SELECT FROM awa.own_positions(
        NULL, ARRAY[p_callback.lane_id], ARRAY[p_callback.claim_no], ARRAY[p_callback.lane_seq]));
    RAISE EXCEPTION 'release the locks' USING ERRCODE = 'AW003';
EXCEPTION WHEN SQLSTATE 'AW003' THEN
    RETURN is_open;
END $$;

-- Returns whether the job of an unexpired callback was cancelled during its wait, by an operation
-- or with its workflow. An undo, or the workflow's retry, lets such a job wait again.
-- index: primary keys of finished_jobs, workflow_steps and cancelled_children; those of awa.item_of
-- bound: for a cancelled job, one item of each earlier cancellation and undo
CREATE OR REPLACE FUNCTION awa.may_wait_again(p_callback awa.callbacks) RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    waited constant jsonb := jsonb_build_object('callback_id', p_callback.callback_id);
    job record;
BEGIN
    SELECT ended.finalized_at, ended.parent_step INTO job FROM awa.finished_jobs ended
     WHERE ended.job_id = p_callback.job_id AND ended.state = 'cancelled';
    IF NOT FOUND OR p_callback.expires_at <= clock_timestamp() THEN RETURN false; END IF;
    RETURN EXISTS (
        SELECT FROM awa.workflow_steps step JOIN awa.cancelled_children child USING (workflow_id)
         WHERE step.id = job.parent_step AND child.job_id = p_callback.job_id
           AND child.finalized_at = job.finalized_at AND child.before @> waited
        UNION ALL
        SELECT FROM awa.batch_operations operation
         CROSS JOIN LATERAL awa.item_of(operation.id, p_callback.job_id) item
         WHERE operation.submitted_at <= job.finalized_at
           AND coalesce(operation.spec ->> 'op_kind', operation.op_kind) = 'cancel'
           AND item.before @> waited AND (item.processed_at < job.finalized_at) IS NOT TRUE);
END $$;

-- Locks the callbacks for which cancelled jobs are to wait again. Returns `locked` for the jobs
-- whose callback another transaction has locked, and `cancelled` if it has timed out since the
-- caller checked it.
-- index: callbacks primary key
-- bound: the given rows
-- A response locks its callback and then the job, so waiting here could deadlock.
CREATE OR REPLACE FUNCTION awa.refuse_waits(p_ids uuid[]) RETURNS SETOF awa.change_result
LANGUAGE sql VOLATILE AS $$
    SELECT result.*
      FROM awa.callbacks callback
      LEFT JOIN LATERAL (SELECT same.callback_id, same.resolution FROM awa.callbacks same
                          WHERE same.callback_id = callback.callback_id
                            FOR UPDATE SKIP LOCKED) locked ON true
     CROSS JOIN awa.not_moved(callback.job_id, CASE WHEN locked.callback_id IS NULL THEN 'locked'
                                                    ELSE 'cancelled' END) result
     WHERE callback.callback_id = ANY (p_ids)
       AND (locked.callback_id IS NULL OR locked.resolution = 'abandoned');
$$;
