-- An operation holds its jobs with a rule that has the operation's id.
--
-- The rule has a copy of the operation's filter, and `states` for the states that it selects. If
-- claims can't evaluate that filter, the rule has no `states`, and covers the jobs in `job_ids`.
--
-- A hold with `begins_at` is *provisional*: it waits for an approval or for not_before, or its ids
-- haven't been recorded. It takes effect at that time without a leader. Before the scan, the leader
-- *settles* it, so that it covers all jobs that the scan can find.

-- Returns whether an operation holds its jobs unless the submitter says otherwise. With max_jobs,
-- a hold would also stop the jobs that the operation leaves alone.
-- index: batch_operations primary key
CREATE OR REPLACE FUNCTION awa.holds_by_default(p_op_kind text, p_spec jsonb, p_undo_of uuid,
                                                p_max_jobs bigint) RETURNS boolean
LANGUAGE sql STABLE
    RETURN p_max_jobs IS NULL AND CASE
        WHEN p_undo_of IS NULL THEN awa.kind_is(p_op_kind, 'holds')
        -- The undo of an undo repeats a cancellation.
        WHEN awa.kind_is(p_spec ->> 'op_kind', 'cancels') THEN EXISTS (
            SELECT FROM awa.batch_operations undone
             WHERE undone.id = p_undo_of AND undone.undo_of IS NOT NULL)
        ELSE awa.kind_is(p_spec ->> 'op_kind', 'reruns') END;

-- Returns when the hold of an operation begins, or null for at once. A default hold waits until the
-- operation may begin. Under a policy with a threshold, that isn't known before its jobs are counted.
CREATE OR REPLACE FUNCTION awa.hold_begins_at(p_operation awa.batch_operations) RETURNS timestamptz
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    approval constant jsonb := p_operation.approval;
BEGIN
    IF p_operation.hold_is_default IS NOT TRUE THEN
        RETURN NULL;
    ELSIF p_operation.state = 'paused' OR approval ->> 'state' = 'requested'
          OR approval ->> 'jobs' IS NULL AND approval ->> 'limit' IS NOT NULL THEN
        RETURN 'infinity';
    END IF;
    RETURN CASE WHEN p_operation.not_before > clock_timestamp() THEN p_operation.not_before END;
END $$;

-- Returns the highest job id that has been given out. A sequence that was never called hasn't given
-- out its last_value.
CREATE OR REPLACE FUNCTION awa.newest_job_id() RETURNS bigint
LANGUAGE sql VOLATILE
    RETURN (SELECT counter.last_value - (NOT counter.is_called)::int FROM awa.job_positions counter);

-- Returns the waiting states of the jobs that an operation selects.
CREATE OR REPLACE FUNCTION awa.held_states(p_operation awa.batch_operations) RETURNS text[]
LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
    filter constant jsonb := p_operation.filter;
BEGIN
    -- These fields select ended or running jobs, which can't start.
    IF filter ?| awa.filter_fields('not_waiting') THEN RETURN '{}'; END IF;
    RETURN ARRAY(
        SELECT state FROM unnest('{available,scheduled,retryable}'::text[]) state
         WHERE (filter -> 'states' ? state AND state = filter ->> 'state') IS NOT FALSE
           AND (state = 'retryable'
                OR (p_operation.op_kind <> 'retry'
                    OR state = 'available' AND p_operation.spec @> '{"available": true}')
                   AND NOT filter ?| '{failed_at_gte,failed_at_lt}'));
END $$;

-- Returns a filter for the hold of an operation. A hold changes the order of jobs with an ordering
-- key, so the default hold of a dedupe leaves them out. So does that of an edit which
-- request/ordering_keys.py hasn't checked for such jobs, or whose hold begins later.
CREATE OR REPLACE FUNCTION awa.hold_filter(p_operation awa.batch_operations, p_filter jsonb)
RETURNS jsonb
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    IF p_operation.hold_is_default AND (
           p_operation.op_kind = 'dedupe'
           OR p_operation.op_kind IN ('edit_args', 'set_concurrency', 'set_kind')
              AND (p_operation.cursor ? 'checks_order'
                   OR awa.hold_begins_at(p_operation) IS NOT NULL)) THEN
        RETURN p_filter || jsonb_build_object(
            'ties_none', coalesce(p_filter -> 'ties_none', '[]') || '"ordered"');
    END IF;
    RETURN p_filter;
END $$;

-- Stores a hold with the filter of an operation. Returns false if claims can't evaluate that.
CREATE OR REPLACE FUNCTION awa.hold_by_filter(p_operation awa.batch_operations) RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    filter constant jsonb := p_operation.filter;
BEGIN
    -- HAVING makes job_ids null, rather than empty, for a filter without ids.
    INSERT INTO awa.rules (id, action, spec, filter, reason, created_by, begins_at, guards_up_to,
                           job_ids)
    VALUES (p_operation.id, 'hold', '{}',
            awa.hold_filter(p_operation, filter - 'ids')
                || jsonb_build_object('states', awa.held_states(p_operation)),
            p_operation.reason, coalesce(p_operation.submitted_by, session_user),
            awa.hold_begins_at(p_operation), awa.newest_job_id(),
            (SELECT coalesce(range_agg(int8range(listed::bigint, listed::bigint, '[]')), '{}')
               FROM jsonb_array_elements_text(filter -> 'ids') listed
              WHERE listed::bigint < 9223372036854775807 HAVING filter ? 'ids'));
    RETURN true;
EXCEPTION WHEN data_exception THEN  -- from awa.check_rule
    RETURN false;
END $$;

-- Stores a hold that covers no job until awa.record_held_ids is called. It names the queues of the
-- filter, so that claims in other queues ignore it.
CREATE OR REPLACE FUNCTION awa.hold_by_ids(p_operation awa.batch_operations) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    INSERT INTO awa.rules (id, action, spec, filter, reason, created_by, begins_at, guards_up_to,
                           job_ids)
    VALUES (p_operation.id, 'hold', '{}',
            awa.hold_filter(p_operation, awa.only_keys(p_operation.filter, '{queue,queues}')),
            p_operation.reason, coalesce(p_operation.submitted_by, session_user),
            coalesce(awa.hold_begins_at(p_operation), clock_timestamp()), awa.newest_job_id(), '{}');
END $$;

-- Gives a hold by ids its jobs: the given ones, or else those that were confirmed for its
-- operation, or else those that the undone operation has changed.
-- index: primary keys of batch_operations, confirmed_jobs, batch_operation_blocks and rules
-- bound: these jobs
CREATE OR REPLACE FUNCTION awa.record_held_ids(p_operation uuid, p_ids int8multirange) RETURNS void
LANGUAGE sql VOLATILE AS $$
    UPDATE awa.rules hold SET job_ids = coalesce(p_ids, CASE
               WHEN operation.confirmed IS NOT NULL THEN (
                   SELECT range_agg(confirmed.ids) FROM awa.confirmed_jobs confirmed
                    WHERE confirmed.operation_id = p_operation)
               ELSE (SELECT range_agg(int8range(item.changed_id, item.changed_id + 1))
                       FROM awa.batch_operation_items item
                      WHERE item.operation_id = operation.undo_of
                        AND item.state = 'processed') END, '{}')
      FROM awa.batch_operations operation
     WHERE hold.id = p_operation AND operation.id = p_operation;
$$;

-- Puts a provisional hold into force, and asks the workers to confirm it again.
-- index: primary keys of batch_operations, rules and rule_confirmations
-- An operation without confirmed jobs also selects those that have arrived since its submission.
CREATE OR REPLACE FUNCTION awa.settle_hold(p_operation uuid) RETURNS void
LANGUAGE sql VOLATILE AS $$
    UPDATE awa.rules hold
       SET begins_at = NULL,
           guards_up_to = CASE WHEN operation.confirmed IS NULL THEN awa.newest_job_id()
                               ELSE hold.guards_up_to END
      FROM awa.batch_operations operation
     WHERE hold.id = p_operation AND operation.id = p_operation;
    DELETE FROM awa.rule_confirmations confirmed WHERE confirmed.rule_id = p_operation;
    SELECT pg_notify('awa_control', '{"rules": true}');
$$;

-- Returns the positions of a worker's open attempts that a rule applies to. The worker hands back
-- those that haven't started.
-- index: the indexes of awa.attempts_under; ready_entries (lane_id, lane_seq), primary keys
-- bound: the worker's attempts
-- Such a job gets a new position, which an undo would take for a change. So the hold of an undo
-- records the old position, as it does for a job that it parks.
CREATE OR REPLACE FUNCTION awa.attempts_to_return(p_rule uuid, p_runtime uuid) RETURNS bigint[]
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off AS $$
DECLARE
    open record;
BEGIN
    SELECT array_agg(attempt.lane_id) AS lanes, array_agg(attempt.lane_seq) AS seqs INTO open
      FROM awa.attempts_under(p_rule, p_runtime) attempt;
    IF open.seqs IS NOT NULL AND EXISTS (SELECT FROM awa.batch_operations operation
                                          WHERE operation.id = p_rule
                                            AND operation.undo_of IS NOT NULL) THEN
        PERFORM awa.begin_ring_read();
        INSERT INTO awa.rule_jobs (rule_id, job_id, outcome, attempt, held_from)
        SELECT p_rule, entry.job_id, 'held', entry.attempt,
               int8multirange(int8range(claimed.seq, claimed.seq + 1))
          FROM unnest(open.lanes, open.seqs) claimed(lane_id, seq)
         CROSS JOIN LATERAL (SELECT stored.job_id, stored.attempt FROM awa.ready_entries stored
                              WHERE stored.lane_id = claimed.lane_id
                                AND stored.lane_seq = claimed.seq OFFSET 0) entry
            ON CONFLICT DO NOTHING;
    END IF;
    RETURN open.seqs;
END $$;

-- Keeps the hold of an operation in step with the operation.
CREATE OR REPLACE FUNCTION awa.guard_operation() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    IF tg_op = 'INSERT' THEN
        IF awa.kind_is(new.op_kind, 'without_hold')
           AND NOT awa.holds_by_default(new.op_kind, new.spec, new.undo_of, NULL) THEN
            RAISE EXCEPTION 'an operation of the kind % can''t hold its jobs', new.op_kind
                USING ERRCODE = '22023', COLUMN = 'hold_jobs';
        ELSIF awa.held_states(new) = '{}' THEN
            RETURN NULL;
        -- The filter of an undo or a continuation also matches jobs that it won't change.
        ELSIF new.undo_of IS NOT NULL OR new.continues IS NOT NULL AND new.hold_is_default THEN
            PERFORM awa.hold_by_ids(new);
        ELSIF NOT awa.hold_by_filter(new) THEN
            PERFORM awa.hold_by_ids(new);
        END IF;
    ELSIF new.state IN ('cancelling', 'completed', 'cancelled', 'failed') THEN
        UPDATE awa.rules hold SET ended_at = clock_timestamp(), ended_by = session_user
         WHERE hold.id = new.id AND hold.ended_at IS NULL;
    ELSE
        -- A hold that has begun lasts through a pause, but not through a request for approval.
        UPDATE awa.rules hold SET begins_at = coalesce(awa.hold_begins_at(new), clock_timestamp())
         WHERE hold.id = new.id
           AND (hold.begins_at > clock_timestamp() OR new.approval ->> 'state' = 'requested');
        IF FOUND THEN PERFORM pg_notify('awa_control', '{"rules": true}'); END IF;
    END IF;
    RETURN NULL;
END $$;

CREATE OR REPLACE TRIGGER begin_hold AFTER INSERT ON awa.batch_operations
    FOR EACH ROW WHEN (new.hold_jobs) EXECUTE FUNCTION awa.guard_operation();

CREATE OR REPLACE TRIGGER time_hold AFTER UPDATE OF state, approval ON awa.batch_operations
    FOR EACH ROW WHEN (new.hold_jobs AND new.hold_is_default AND new.state IN ('pending', 'paused'))
    EXECUTE FUNCTION awa.guard_operation();

CREATE OR REPLACE TRIGGER end_hold AFTER UPDATE OF state ON awa.batch_operations
    FOR EACH ROW
    WHEN (new.hold_jobs AND new.state IN ('cancelling', 'completed', 'cancelled', 'failed'))
    EXECUTE FUNCTION awa.guard_operation();
