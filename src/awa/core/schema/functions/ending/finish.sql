-- Ends attempts and returns those that the caller still owned, with the new state of their jobs.
-- moves: running -> completed | retryable | scheduled | available | failed | cancelled |
--        waiting_external
-- index: lane_claims (lane_id, claim_no), attempt_closures (lane_id, claim_no), ready_entries
--        (lane_id, lane_seq)
-- bound: the given rows
-- params: p_runtime owns the attempts (null: any runtime, for rescue and cancel). The arrays have
--         one element for each attempt:
--   p_lanes, p_claim_nos, p_seqs  identify the attempt
--   p_outcomes   completed, retried, failed, cancelled, snoozed, returned or waiting
--   p_delays_s   the delay until the next attempt (null: awa.backoff_s)
--   p_errors     a JSON object, or null
--   p_metadata   metadata to merge into the job's, or null
--   p_callbacks  the callback to wait for (the array is null if no attempt waits)
-- An attempt ends at most once. If it was rescued or cancelled, or the call is repeated, nothing
-- changes.
CREATE OR REPLACE FUNCTION awa.finish(
    p_runtime uuid, p_lanes int[], p_claim_nos bigint[], p_seqs bigint[], p_outcomes text[],
    p_delays_s float8[] DEFAULT NULL, p_errors jsonb[] DEFAULT NULL,
    p_metadata jsonb[] DEFAULT NULL,
    p_callbacks uuid[] DEFAULT NULL)
RETURNS TABLE (lane_seq bigint, state text)
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off
SET enable_hashjoin = off SET enable_mergejoin = off AS $$
#variable_conflict use_column
DECLARE
    is_marked constant boolean := awa.mark_transaction(p_runtime);
    own_txid constant xid8 := pg_current_xact_id();
    only_slot smallint;  -- the slot of all claim rows, or null if they are in several
    ended record;
    has_last_attempts boolean;
    cancelled_seqs bigint[];
    breaker_failures awa.rule_failures[];
    unused text;
BEGIN
    unused := awa.require_read_committed();

    -- 1. Lock the claim rows, so that nobody else ends these attempts at the same time.
    only_slot := awa.lock_claims(p_lanes, p_claim_nos, p_seqs);
    -- Callbacks are locked before the attempts end, so that a response arrives either before the
    -- wait begins or after it has begun, never in between.
    IF p_callbacks IS NOT NULL THEN
        PERFORM awa.lock_callbacks(p_callbacks);
    END IF;
    PERFORM awa.pause_point('finish.after_locks');
    -- Circuit breakers count the outcomes, and may change them.
    IF EXISTS (SELECT FROM awa.rules r WHERE r.ended_at IS NULL AND r.action = 'breaker') THEN
        SELECT j.outcomes, j.metadata, j.failures
          INTO p_outcomes, p_metadata, breaker_failures
          FROM awa.tally_endings(p_runtime, p_lanes, p_claim_nos, p_seqs, p_errors, p_outcomes,
                                 p_metadata) j;
    END IF;

    -- 2 to 6. End the attempts. This is a new statement, so it sees closures and callback responses
    -- that were committed before the locks were granted.
    has_last_attempts := EXISTS (SELECT FROM awa.last_attempts l WHERE l.lane_seq = ANY (p_seqs));
    IF p_callbacks IS NULL AND NOT has_last_attempts THEN
        RETURN QUERY SELECT * FROM awa.finish_with_outcomes(
            own_txid, p_runtime, p_lanes, p_claim_nos, p_seqs, p_outcomes, p_delays_s, p_errors,
            p_metadata, NULL, only_slot);
    ELSE
        SELECT array_agg(f.lane_seq) AS seqs, array_agg(f.state) AS states INTO ended
          FROM awa.finish_with_outcomes(own_txid, p_runtime, p_lanes, p_claim_nos, p_seqs,
                                        p_outcomes, p_delays_s, p_errors, p_metadata,
                                        p_callbacks, only_slot) f;
        -- Callbacks that got their response before the wait continue at once.
        IF p_callbacks IS NOT NULL THEN
            SELECT array_agg(u.lane_seq) AS seqs, array_agg(coalesce(a.state, u.state)) AS states
              INTO ended
              FROM unnest(ended.seqs, ended.states) u(lane_seq, state)
              LEFT JOIN awa.apply_callbacks(own_txid, ARRAY(
                   SELECT c.callback_id FROM awa.callbacks c
                    WHERE c.callback_id = ANY (p_callbacks) AND c.resolution IS NOT NULL
                      AND c.applied_at IS NULL)) a ON a.lane_seq = u.lane_seq;
        END IF;
        -- Jobs that an operation has cancelled during their attempt don't wait again.
        IF has_last_attempts THEN
            cancelled_seqs := awa.end_last_attempts(ended.seqs);
        END IF;
        RETURN QUERY
        SELECT u.lane_seq,
               CASE WHEN u.lane_seq = ANY (cancelled_seqs) THEN 'cancelled' ELSE u.state END
          FROM unnest(ended.seqs, ended.states) u(lane_seq, state);
    END IF;

    -- 7. Record failures for breakers, delete the rows in awa.attempts, and notify clients that
    -- wait for these jobs.
    IF breaker_failures IS NOT NULL THEN
        PERFORM awa.note_failures(breaker_failures);
    END IF;
    unused := awa.forget_attempts(p_lanes, p_claim_nos, p_seqs);
    unused := awa.announce_attempts(p_lanes, p_seqs);
END $$;

-- Completes the attempts that awa.complete can't end itself: their jobs have a unique key, a
-- concurrency key or a workflow. Returns the positions that the caller still owned.
-- index: the indexes of awa.finish_with_outcomes
-- bound: the given rows
-- params: the parameters of awa.complete, the positions that it has ended, and the slot of the
--         locked claims
CREATE OR REPLACE FUNCTION awa.complete_keyed(
    p_runtime uuid, p_lanes int[], p_claim_nos bigint[], p_seqs bigint[], p_ended int8multirange,
    p_slot smallint DEFAULT NULL) RETURNS int8multirange
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    IF NOT isempty(p_ended) THEN
        SELECT array_agg(u.lane_id), array_agg(u.claim_no), array_agg(u.lane_seq)
          INTO p_lanes, p_claim_nos, p_seqs
          FROM unnest(p_lanes, p_claim_nos, p_seqs) u(lane_id, claim_no, lane_seq)
         WHERE NOT p_ended @> u.lane_seq;
        IF p_seqs IS NULL THEN
            RETURN '{}';
        END IF;
    END IF;
    RETURN (SELECT coalesce(range_agg(int8range(f.lane_seq, f.lane_seq + 1)), '{}')
              FROM awa.finish_with_outcomes(
                  pg_current_xact_id(), p_runtime, p_lanes, p_claim_nos, p_seqs,
                  array_fill('completed'::text, ARRAY[cardinality(p_seqs)]), NULL, NULL, NULL, NULL,
                  p_slot) f);
END $$;

-- Returns the seconds until the next attempt: 2, 4, 8 ... up to 6 hours, plus up to 25 % at random,
-- so that jobs that failed together aren't retried at the same moment.
CREATE OR REPLACE FUNCTION awa.backoff_s(attempt int) RETURNS float8
LANGUAGE sql VOLATILE
    RETURN least(21600, power(2, least(attempt, 30))) * (1 + random() * 0.25);
