-- A workflow's barrier keeps senders of signals out while the workflow ends. Its table,
-- workflow_signal_gates, keeps the name that an earlier release gave it.
--
-- The barrier is an exclusion constraint. The rows of senders don't conflict with each other, but
-- the row of the workflow conflicts with all of them.

-- Announces that this transaction sends a signal. Returns null, or the reason why the workflow
-- accepts no signals: its state, missing, or ending.
-- index: both of workflow_signal_gates; the indexes of awa.running_attempts and awa.find_job
-- bound: one job
-- An uncommitted row makes conflicting inserts wait even if it is deleted again. A sender whose
-- snapshot is older than the end of the workflow gets a serialization failure.
CREATE OR REPLACE FUNCTION awa.pass_signal_gate(p_job_id bigint, p_name text) RETURNS text
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off AS $$
DECLARE
    own_row tid;
    closed_by bigint;
    state text;
BEGIN
    FOR round IN 1 .. 10 LOOP
        INSERT INTO awa.workflow_signal_gates AS gate (workflow_id, sender, name)
        VALUES (p_job_id, pg_current_xact_id()::text::bigint, p_name)
        ON CONFLICT DO NOTHING RETURNING gate.ctid INTO own_row;
        IF FOUND THEN
            DELETE FROM awa.workflow_signal_gates gate WHERE gate.ctid = own_row;
            RETURN NULL;
        END IF;
        closed_by := (SELECT max(gate.lane_seq) FROM awa.workflow_signal_gates gate
                       WHERE gate.workflow_id = p_job_id);
        IF closed_by = awa.running_position(p_job_id) THEN
            RETURN 'ending';
        END IF;
        state := coalesce((SELECT job.state::text FROM awa.find_job(p_job_id) job), 'missing');
        IF state IN ('missing', 'completed', 'failed', 'cancelled') THEN RETURN state; END IF;
        -- That attempt hasn't ended the workflow, or the workflow was retried.
        DELETE FROM awa.workflow_signal_gates gate
         WHERE gate.workflow_id = p_job_id AND gate.lane_seq = closed_by;
    END LOOP;
    RETURN 'ending';
END $$;

-- Returns the position of a job's open attempt, or null. Keeps no lock.
-- index: the indexes of awa.running_attempts
CREATE OR REPLACE FUNCTION awa.running_position(p_job_id bigint, OUT lane_seq bigint)
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    PERFORM awa.begin_ring_read();
    SELECT running.lane_seq INTO lane_seq FROM awa.running_attempts(ARRAY[p_job_id]) running;
    -- Rolling the block back releases its locks, and keeps the result.
    RAISE EXCEPTION 'release the locks' USING ERRCODE = 'AW003';
EXCEPTION WHEN SQLSTATE 'AW003' THEN
    RETURN;
END $$;

-- Waits for the transactions that are sending these signals to a running workflow, and returns the
-- signals that the workflow hasn't seen. Raises lock_not_available if such a transaction stays
-- open.
-- index: both of workflow_signal_gates; the indexes of awa.running_attempts and awa.kept_signals
-- bound: the bound of awa.kept_signals, and the lock_timeout for each open transaction
-- params: the workflow and the position of its attempt; the names; the ids that it knows; null, or
--         a time if the workflow is about to end
-- Unless an unknown signal was sent by that time, later senders are refused from now on.
CREATE OR REPLACE FUNCTION awa.look_for_signals(
    p_job_id bigint, p_lane_seq bigint, p_names text[], p_known bigint[], p_ends_after_s float8)
RETURNS TABLE (id bigint, name text, payload text, sent_at_s float8, classes text,
               was_skipped boolean)
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off SET lock_timeout = '200ms' AS $$
#variable_conflict use_column
DECLARE
    stays_closed boolean := p_ends_after_s IS NOT NULL;
BEGIN
    PERFORM awa.require_read_committed();
    PERFORM FROM awa.running_attempts(ARRAY[p_job_id]) running WHERE running.lane_seq = p_lane_seq;
    IF NOT FOUND THEN RETURN; END IF;
    DELETE FROM awa.workflow_signal_gates gate WHERE gate.workflow_id = p_job_id;
    INSERT INTO awa.workflow_signal_gates (workflow_id, lane_seq, name)
    SELECT DISTINCT ON (hashtext(signal_name)) p_job_id, p_lane_seq, signal_name
      FROM unnest(p_names) signal_name;
    PERFORM awa.pause_point('look.after_barrier');
    -- A new statement, so that it sees the signals of the senders that it has waited for.
    FOR id, name, payload, sent_at_s, classes, was_skipped IN
        SELECT signal.id, signal.name, signal.payload::text, date_part('epoch', signal.sent_at),
               signal.classes, signal.was_skipped
          FROM awa.kept_signals(p_job_id) signal
         WHERE signal.name = ANY (p_names) AND signal.id NOT IN (SELECT unnest(p_known))
         ORDER BY signal.id
    LOOP
        stays_closed := stays_closed AND sent_at_s > p_ends_after_s;
        RETURN NEXT;
    END LOOP;
    IF NOT stays_closed THEN
        DELETE FROM awa.workflow_signal_gates gate WHERE gate.workflow_id = p_job_id;
    END IF;
END $$;

-- Returns an object with the id of the latest signal of each of these workflows that has one.
-- index: workflow_signals primary key
-- bound: one probe, and one for each workflow if a signal lies between their ids
CREATE OR REPLACE FUNCTION awa.latest_signals(p_ids bigint[]) RETURNS jsonb
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
BEGIN
    -- Try to rule out all workflows with one probe.
    IF NOT EXISTS (
        SELECT FROM (SELECT min(id) AS low, max(id) AS high FROM unnest(p_ids) id) bounds
         CROSS JOIN LATERAL (
               SELECT FROM awa.workflow_signals signal
                WHERE signal.workflow_id BETWEEN bounds.low AND bounds.high LIMIT 1) signal) THEN
        RETURN NULL;
    END IF;
    RETURN (SELECT jsonb_object_agg(given.id, signal.id) FROM unnest(p_ids) given(id)
             CROSS JOIN LATERAL (
                   SELECT signal.id FROM awa.workflow_signals signal
                    WHERE signal.workflow_id = given.id
                    ORDER BY signal.id DESC LIMIT 1) signal);
END $$;
