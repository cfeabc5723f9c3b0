-- Ends attempts for awa.finish: closes those that the caller still owns and stores each job's new
-- place.
-- moves: running -> completed | retryable | scheduled | available | failed | cancelled |
--        waiting_external
-- index: ready_entries (lane_id, lane_seq); attempts and callbacks primary keys
-- bound: the given rows
-- params: as awa.finish; the transaction id, taken before any position is drawn; the slot from
--         awa.lock_claims
-- PostgreSQL sets up every part of a statement, even one that gets no rows. So each step is a
-- statement of its own, which runs only if an attempt needs it. The steps are numbered as in
-- awa.finish, which has done step 1, locking the claims.
CREATE OR REPLACE FUNCTION awa.finish_with_outcomes(
    p_txid xid8, p_runtime uuid, p_lanes int[], p_claim_nos bigint[], p_seqs bigint[],
    p_outcomes text[], p_delays_s float8[], p_errors jsonb[], p_metadata jsonb[],
    p_callbacks uuid[], p_slot smallint DEFAULT NULL)
RETURNS TABLE (lane_seq bigint, state text)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    ended_at constant timestamptz := clock_timestamp();
    ended awa.ended_attempt[];
    outcomes awa.attempt_outcome[];
    error_kinds text[];
    has_unique_keys boolean;
    has_concurrency_keys boolean;
    has_children boolean;
    has_last_jobs boolean;
    cancelled bigint[];
BEGIN
    -- 2. Keep the attempts that still belong to the caller, and decide their final outcomes.
    WITH reports AS MATERIALIZED (
        SELECT * FROM awa.reported_outcomes(p_lanes, p_claim_nos, p_seqs, p_outcomes, p_delays_s,
                                            p_errors, p_metadata, p_callbacks)
    )
    SELECT array_agg(ROW(
               claim.slot, report.lane_id, report.claim_no, report.lane_seq, claim.claimed_at,
               job.job_id, job.kind, lane.queue, lane.priority,
               job.unique_key, job.concurrency_key, job.parent_step,
               counted.attempt, final.allowed, report.outcome, final.outcome, final.closed_as,
               report.error, report.new_metadata, report.delay_s, report.callback_id,
               report.expires_at)::awa.ended_attempt),
           array_agg(final.outcome),
           array_agg(report.error ->> 'kind'),
           bool_or(job.unique_key IS NOT NULL),
           bool_or(job.concurrency_key IS NOT NULL),
           bool_or(job.parent_step IS NOT NULL),
           bool_or(awa.goes_last(report.new_metadata))
      INTO ended,
           outcomes,
           error_kinds,
           has_unique_keys,
           has_concurrency_keys,
           has_children,
           has_last_jobs
      FROM awa.own_positions(p_runtime, p_lanes, p_claim_nos, p_seqs, p_slot) claim
      JOIN reports report
        ON report.lane_id = claim.lane_id
       AND report.claim_no = claim.claim_no
       AND claim.own @> report.lane_seq
     CROSS JOIN awa.claimed_row(claim.slot, report.lane_id, report.lane_seq, p_slot) job
     CROSS JOIN LATERAL (SELECT l.queue, l.priority FROM awa.lanes l
                          WHERE l.lane_id = claim.lane_id OFFSET 0) lane
     CROSS JOIN LATERAL (
           SELECT 1 + CASE WHEN job.attempt > 0 AND report.outcome <> 'completed'
                                AND job.metadata ? '_awa_workflow'
                           THEN awa.counted_attempts(job.job_id, job.attempt, claim.claimed_at)
                           ELSE job.attempt END OFFSET 0) counted(attempt)
      LEFT JOIN awa.saved_values(report.lane_seq, report.claim_no) saved ON true
     CROSS JOIN awa.final_outcome(
           report.outcome, report.error, counted.attempt, job.max_attempts, job.unique_key,
           coalesce(report.new_metadata, saved.metadata) IS NOT NULL) final;
    IF ended IS NULL THEN
        RETURN;
    END IF;

    -- 3. Update unique keys, and count the completed children of workflows.
    IF has_unique_keys THEN
        PERFORM awa.follow_keys(array_agg(j.job_id), array_agg(j.unique_key), array_agg(j.queue),
                                array_agg('running'::text), array_agg(awa.state_after(j.outcome)))
           FROM unnest(ended) j WHERE j.unique_key IS NOT NULL;
    END IF;
    IF has_children THEN
        PERFORM awa.count_children(array_agg(j.job_id), array_agg(j.parent_step))
           FROM unnest(ended) j WHERE j.parent_step IS NOT NULL
            AND j.outcome IN ('completed', 'recorded') HAVING count(*) > 0;
    END IF;
    -- A handler that outlives its attempt keeps the permit that step 6 would pass on.
    IF has_concurrency_keys AND array_remove(error_kinds, NULL) <> '{}'
       OR 'TimeoutError' = ANY (error_kinds) THEN
        PERFORM awa.await_handlers(ended, p_slot, p_runtime);
    END IF;

    -- 4. Insert each job where its outcome sends it.
    IF outcomes && '{retried,snoozed,waiting}' THEN
        PERFORM awa.store_deferred(ended, p_slot, p_runtime, ended_at);
    END IF;
    IF 'waiting' = ANY (outcomes) THEN
        UPDATE awa.callbacks c SET waiting_since = ended_at WHERE c.callback_id = ANY (ARRAY(
            SELECT j.callback_id FROM unnest(ended) j WHERE j.outcome = 'waiting'));
    END IF;
    IF 'returned' = ANY (outcomes) THEN
        PERFORM awa.store_returned(ended, p_slot, p_txid);
    END IF;
    IF outcomes && '{failed,cancelled,recorded}' THEN
        PERFORM awa.store_finished(ended, p_slot, p_runtime, ended_at);
        IF 'TimeoutError' = ANY (error_kinds) THEN  -- on_failed waits for the handler's thread too
            PERFORM awa.owe_follow_ups(array_agg(j.job_id))
               FROM unnest(ended) j JOIN awa.runtimes r ON r.id = p_runtime
              WHERE j.error ? 'awaits_thread' AND j.kind = ANY (r.on_failed) HAVING count(*) > 0;
        END IF;
    END IF;

    -- 5. Close the attempts. This follows the steps that read the jobs' old rows, because the
    -- canonical storage deletes those rows.
    PERFORM awa.close_attempts(array_agg(j.slot), array_agg(j.lane_id), array_agg(j.claim_no),
                               array_agg(j.lane_seq), array_agg(j.closed_as), ended_at)
       FROM unnest(ended) j;

    -- 6. Pass the permits of concurrency keys to the next jobs. This follows step 4, because the
    -- new rows keep the order of sequential jobs.
    IF has_concurrency_keys THEN
        PERFORM awa.release_places(p_txid, array_agg(j.job_id), array_agg(j.concurrency_key))
           FROM unnest(ended) j
          WHERE j.concurrency_key IS NOT NULL AND j.outcome <> 'returned' HAVING count(*) > 0;
    END IF;
    IF 'WorkerKilled' = ANY (error_kinds) THEN
        PERFORM awa.add_culprit_events(array_agg(j.job_id), array_agg(j.kind), array_agg(j.queue),
                                       array_agg(j.error))
           FROM unnest(ended) j WHERE j.error ->> 'kind' = 'WorkerKilled' AND j.error ? 'exit'
         HAVING count(*) > 0;
    END IF;
    IF has_last_jobs THEN
        PERFORM awa.add_interruption_event(j.kind, array_agg(j.job_id ORDER BY j.job_id),
                                           array_agg(DISTINCT j.queue))
           FROM unnest(ended) j WHERE awa.goes_last(j.new_metadata) GROUP BY j.kind;
    END IF;
    IF has_children AND outcomes && '{retried,snoozed,returned,waiting}' THEN
        cancelled := awa.cancel_returning_children(ended);
    END IF;
    RETURN QUERY SELECT j.lane_seq, CASE WHEN j.job_id = ANY (cancelled) THEN 'cancelled'
                                         ELSE awa.state_after(j.outcome) END
                   FROM unnest(ended) j;
END $$;

-- Stores the jobs that wait for a retry, a time or a callback.
-- index: the indexes of awa.claimed_row and awa.saved_values
-- bound: the given rows
CREATE OR REPLACE FUNCTION awa.store_deferred(
    p_ended awa.ended_attempt[], p_slot smallint, p_runtime uuid, p_at timestamptz) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    INSERT INTO awa.deferred_jobs
           (job_id, created_at, run_at, deferred_at, priority, attempt, max_attempts, route_shard,
            state, queue, kind, args, tags, metadata, errors, kept_columns, callback_id,
            unknown_until)
    SELECT r.job_id, r.created_at, n.run_at, p_at, j.priority,
           CASE WHEN j.outcome = 'snoozed' THEN j.attempt - 1 ELSE j.attempt END, j.allowed,
           r.route_shard, awa.state_after(j.outcome), j.queue, r.kind, r.args, r.tags, m.metadata,
           e.errors, r.kept_columns, j.callback_id,
           CASE WHEN j.outcome = 'snoozed' AND j.error ->> 'kind' = 'UnknownJobKind'
                THEN n.run_at END
      FROM unnest(p_ended) j, awa.claimed_row(j.slot, j.lane_id, j.lane_seq, p_slot) r,
           awa.metadata_after(j.lane_seq, j.claim_no, awa.after_resuming(r.metadata, j.error),
                              j.new_metadata) m,
           awa.errors_after(r.errors, j.error, j.attempt, p_runtime, j.claimed_at, p_at) e,
           LATERAL (SELECT CASE WHEN j.outcome = 'waiting' THEN j.expires_at
                                ELSE p_at + make_interval(
                                    secs => coalesce(j.delay_s, awa.backoff_s(j.attempt))) END
                    OFFSET 0) n(run_at)
     WHERE j.outcome IN ('retried', 'snoozed', 'waiting');
END $$;

-- Puts the jobs that their worker has handed back at the end of their resume lanes if they go
-- first, and otherwise of their ordinary lanes. Then it wakes workers.
-- index: as awa.store_deferred
-- bound: the given rows
CREATE OR REPLACE FUNCTION awa.store_returned(
    p_ended awa.ended_attempt[], p_slot smallint, p_txid xid8) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    WITH returned AS MATERIALIZED (
        SELECT r.*, j.attempt - 1 AS counted, m.metadata AS merged,
               awa.goes_first(m.metadata) AS goes_first
          FROM unnest(p_ended) j, awa.claimed_row(j.slot, j.lane_id, j.lane_seq, p_slot) r,
               awa.metadata_after(j.lane_seq, j.claim_no, r.metadata, j.new_metadata) m
         WHERE j.outcome = 'returned'
    ), new_lanes AS MATERIALIZED (
        SELECT l.lane_id, old.goes_first,
               CASE WHEN old.goes_first
                    THEN awa.open_resume_lane(l.queue, l.priority, l.enqueue_shard)
                    WHEN l.copy = awa.resume_copy()
                    THEN awa.lane_for(l.queue, l.priority, l.enqueue_shard)
                    ELSE l.lane_id END AS new_lane
          FROM (SELECT DISTINCT r.lane_id, r.goes_first FROM returned r) old
         CROSS JOIN LATERAL (SELECT * FROM awa.lanes l WHERE l.lane_id = old.lane_id OFFSET 0) l
         ORDER BY l.queue, l.priority, l.enqueue_shard
    )
    INSERT INTO awa.ready_entries
           (lane_seq, job_id, txid, ready_at, created_at, run_at, lane_id, slot, attempt,
            max_attempts, route_shard, kind, args, tags, metadata, errors, kept_columns)
    SELECT nextval('awa.job_positions'), k.job_id, p_txid, k.ready_at, k.created_at, k.run_at,
           k.new_lane, (SELECT g.current_slot FROM awa.ring g), k.counted,
           k.max_attempts, k.route_shard, k.kind, k.args, k.tags, k.merged, k.errors, k.kept_columns
      FROM (SELECT r.*, l.new_lane
              FROM returned r JOIN new_lanes l USING (lane_id, goes_first)
             ORDER BY r.lane_seq OFFSET 0) k;
    PERFORM awa.announce_jobs(j.queue) FROM unnest(p_ended) j WHERE j.outcome = 'returned'
      GROUP BY j.queue;
END $$;

-- Stores the failed and cancelled jobs, the dead letters, and the completed jobs that need a row.
-- index: as awa.store_deferred
-- bound: the given rows
CREATE OR REPLACE FUNCTION awa.store_finished(
    p_ended awa.ended_attempt[], p_slot smallint, p_runtime uuid, p_at timestamptz) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    WITH job AS MATERIALIZED (
        SELECT r.job_id, r.created_at, r.run_at, r.max_attempts, r.route_shard, r.kind, r.args,
               r.tags, r.kept_columns, m.metadata, e.errors, j.claimed_at, j.queue, j.priority,
               j.attempt, j.outcome, j.reported
          FROM unnest(p_ended) j, awa.claimed_row(j.slot, j.lane_id, j.lane_seq, p_slot) r,
               awa.metadata_after(j.lane_seq, j.claim_no, awa.after_resuming(r.metadata, j.error),
                                  j.new_metadata) m,
               awa.errors_after(r.errors, j.error, j.attempt, p_runtime, j.claimed_at, p_at) e
         WHERE j.outcome IN ('failed', 'cancelled', 'recorded')
    ), dead_letters AS (
        INSERT INTO awa.dlq_entries (job_id, dlq_at, reason, queue, kind, fingerprint, error)
        SELECT j.job_id, p_at,
               CASE WHEN j.reported = 'retried' THEN 'attempts_exhausted' ELSE 'terminal_error' END,
               j.queue, j.kind, awa.error_fingerprint(j.errors -> -1),
               left(j.errors -> -1 ->> 'error', 300)
          FROM job j JOIN awa.queue_meta m ON m.queue = j.queue AND m.dlq_enabled
         WHERE j.outcome = 'failed'
    )
    INSERT INTO awa.finished_jobs
           (job_id, created_at, run_at, attempted_at, finalized_at, priority, attempt, max_attempts,
            route_shard, state, queue, kind, args, tags, metadata, errors, kept_columns, runtime_id,
            kept_until)
    SELECT j.job_id, j.created_at, j.run_at, j.claimed_at, p_at, j.priority, j.attempt,
           j.max_attempts, j.route_shard, awa.state_after(j.outcome), j.queue, j.kind, j.args,
           j.tags,
           CASE WHEN j.outcome = 'recorded' THEN j.metadata - '_awa_progress' ELSE j.metadata END,
           j.errors, j.kept_columns, p_runtime,
           CASE WHEN j.outcome = 'recorded' AND j.metadata ? '_awa_keep'
                THEN awa.keep_job(j.metadata, p_at) END
      FROM job j;
END $$;

-- Returns whether an attempt with this error may have ended before its handler or a thread of it.
-- `may_keep_key` in apps/worker/reporting/endings.py has the same condition.
CREATE OR REPLACE FUNCTION awa.may_still_run(p_error jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE
    RETURN p_error ->> 'kind' IN ('DeadlineExceeded', 'Cancelled', 'Shutdown')
           OR p_error ?| '{still_running,keeps_key}';

-- Returns the job state that an attempt outcome leads to.
CREATE OR REPLACE FUNCTION awa.state_after(p_outcome awa.attempt_outcome) RETURNS text
LANGUAGE sql IMMUTABLE
    RETURN CASE p_outcome
           WHEN 'retried' THEN 'retryable'
           WHEN 'snoozed' THEN 'scheduled'
           WHEN 'returned' THEN 'available'
           WHEN 'recorded' THEN 'completed'
           WHEN 'completed' THEN 'completed'
           WHEN 'failed' THEN 'failed'
           WHEN 'cancelled' THEN 'cancelled'
           WHEN 'waiting' THEN 'waiting_external' END;

-- Returns whether an error records a crash of a worker, or of a process of its pool.
CREATE OR REPLACE FUNCTION awa.is_crash(p_error jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE
    RETURN p_error ? 'crashes'
           OR (p_error ->> 'kind' IN ('ProcessDied', 'WorkerLostError', 'WorkerKilled')) IS TRUE;

-- Appends an error to a job's errors and drops the oldest beyond p_keep. It keeps three crashes, so
-- that a job which crashes only now and then is stopped at the fourth too. While no worker knows
-- the kind of a job, it keeps the first error about that.
CREATE OR REPLACE FUNCTION awa.with_error(p_errors jsonb, p_error jsonb, p_attempt int,
                                          p_at timestamptz, p_keep int) RETURNS jsonb
LANGUAGE sql STABLE
    RETURN CASE WHEN p_error IS NULL THEN p_errors
                WHEN p_error ->> 'kind' = 'UnknownJobKind'
                     AND p_errors -> -1 @> jsonb_build_object('kind', 'UnknownJobKind',
                                                              'attempt', p_attempt) THEN p_errors
                ELSE CASE WHEN jsonb_array_length(coalesce(p_errors, '[]')) >= p_keep
                    THEN p_errors - CASE WHEN NOT awa.is_crash(p_errors -> 0) THEN 0
                                         WHEN NOT awa.is_crash(p_errors -> 1) THEN 1
                                         WHEN NOT awa.is_crash(p_errors -> 2) THEN 2
                                         WHEN NOT awa.is_crash(p_errors -> 3) THEN 3 ELSE 0 END
                    ELSE coalesce(p_errors, '[]') END
                     || jsonb_build_array(jsonb_build_object('attempt', p_attempt, 'at', p_at)
                                          || p_error) END;

-- Adds the attempt's progress to the job's metadata, so that the next attempt can continue from
-- there.
CREATE OR REPLACE FUNCTION awa.with_progress(p_metadata jsonb, p_progress jsonb) RETURNS jsonb
LANGUAGE sql IMMUTABLE
    RETURN CASE WHEN p_progress IS NULL THEN p_metadata
           ELSE p_metadata || jsonb_build_object('_awa_progress', p_progress) END;

-- Returns the arrays of awa.finish as one row for each attempt. It is inlined.
-- index: callbacks primary key
-- An attempt is retried if it can't wait for its callback, because the callback belongs to another
-- attempt or the handler has already waited for it.
CREATE OR REPLACE FUNCTION awa.reported_outcomes(
    p_lanes int[], p_claim_nos bigint[], p_seqs bigint[], p_outcomes text[], p_delays_s float8[],
    p_errors jsonb[], p_metadata jsonb[], p_callbacks uuid[])
RETURNS TABLE (lane_id int, claim_no bigint, lane_seq bigint, delay_s float8, new_metadata jsonb,
               callback_id uuid, expires_at timestamptz, outcome text, error jsonb)
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT DISTINCT ON (u.lane_id, u.claim_no, u.lane_seq)
           u.lane_id, u.claim_no, u.lane_seq, u.delay_s, u.new_metadata, w.callback_id,
           w.expires_at,
           CASE WHEN u.outcome = 'waiting' AND w.callback_id IS NULL THEN 'retried'
                ELSE u.outcome END,
           CASE WHEN u.outcome = 'waiting' AND w.callback_id IS NULL THEN jsonb_build_object(
                    'error', format('this attempt has no callback %s to wait for', u.callback_id),
                    'kind', 'UnknownCallback')
                ELSE u.error END
      FROM unnest(p_lanes, p_claim_nos, p_seqs, p_outcomes, p_delays_s, p_errors, p_metadata,
                  p_callbacks)
           u(lane_id, claim_no, lane_seq, outcome, delay_s, error, new_metadata, callback_id)
      LEFT JOIN awa.callbacks w
        ON u.outcome = 'waiting' AND w.callback_id = u.callback_id AND w.lane_id = u.lane_id
       AND w.claim_no = u.claim_no AND w.lane_seq = u.lane_seq AND w.applied_at IS NULL
     ORDER BY u.lane_id, u.claim_no, u.lane_seq;
END;

-- Returns the row of a claimed job. It is inlined.
-- index: ready_entries (lane_id, lane_seq)
-- params: the row's slot, lane and position; the slot of all rows that the statement reads, if it
--         is known, so that only its partition is opened
-- The range condition, OFFSET and ORDER BY force the plan. With outdated statistics, any other plan
-- reads the whole lane for each position.
CREATE OR REPLACE FUNCTION awa.claimed_row(
    p_slot smallint, p_lane int, p_seq bigint, p_only_slot smallint) RETURNS SETOF awa.ready_entries
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT e.* FROM awa.ready_entries e
     WHERE e.slot = p_slot AND e.lane_id = p_lane AND e.lane_seq >= p_seq AND e.lane_seq < p_seq + 1
       AND e.slot BETWEEN coalesce(p_only_slot, 0) AND coalesce(p_only_slot, 32767)
     ORDER BY e.lane_seq OFFSET 0;
END;

-- Returns the metadata and progress that an attempt has saved, or no row. It is inlined.
-- index: attempts primary key
CREATE OR REPLACE FUNCTION awa.saved_values(p_seq bigint, p_claim_no bigint)
RETURNS TABLE (lane_seq bigint, metadata jsonb, progress jsonb)
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT a.lane_seq, a.metadata, a.progress FROM awa.attempts a
     WHERE a.lane_seq = p_seq AND a.claim_no = p_claim_no OFFSET 0;
END;

-- Returns one row: an attempt's final outcome, the outcome in its closure, and its job's new
-- max_attempts. It is inlined.
-- params: the reported outcome and error; the attempt's number; the job's current values; whether
--         the attempt changes the job's metadata
-- An error with "counts": false raises max_attempts by one, so that each attempt keeps its own
-- number. Such an attempt is closed as snoozed, to keep it out of the failure rate of its kind.
CREATE OR REPLACE FUNCTION awa.final_outcome(
    p_outcome text, p_error jsonb, p_attempt int, p_max_attempts smallint, p_unique_key bytea,
    p_has_metadata boolean)
RETURNS TABLE (outcome awa.attempt_outcome, closed_as awa.attempt_outcome, allowed int)
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT o.outcome, CASE WHEN o.allowed > p_max_attempts THEN 'snoozed' ELSE o.outcome END,
           o.allowed
      FROM (SELECT CASE WHEN p_outcome = 'retried' AND p_attempt >= m.allowed THEN 'failed'
                        -- A key that outlives completion needs a row, for retention to release it.
                        WHEN p_outcome = 'completed'
                             AND (p_has_metadata OR awa.holds_key_in(p_unique_key, 'completed'))
                        THEN 'recorded'
                        ELSE p_outcome END::awa.attempt_outcome, m.allowed
              FROM (SELECT CASE WHEN p_error -> 'counts' = 'false'
                                THEN least(greatest(p_max_attempts, p_attempt) + 1, 1000)
                                ELSE p_max_attempts END) m(allowed)
            OFFSET 0) o(outcome, allowed);
END;

-- Returns one row: a job's metadata, with what its attempt has saved and reported. It is inlined.
CREATE OR REPLACE FUNCTION awa.metadata_after(
    p_seq bigint, p_claim_no bigint, p_metadata jsonb, p_new_metadata jsonb)
RETURNS TABLE (metadata jsonb)
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT CASE WHEN p_new_metadata IS NULL AND s.lane_seq IS NULL THEN p_metadata
                ELSE awa.with_progress(coalesce(p_metadata, '{}') || coalesce(s.metadata, '{}'),
                                       s.progress) || coalesce(p_new_metadata, '{}') END
      FROM (SELECT) single_row LEFT JOIN awa.saved_values(p_seq, p_claim_no) s ON true;
END;

-- Returns one row: a job's errors, with the error of its attempt if there is one. It is inlined.
-- OFFSET builds the new error once, although awa.with_error refers to it three times.
CREATE OR REPLACE FUNCTION awa.errors_after(
    p_errors jsonb, p_error jsonb, p_attempt int, p_runtime uuid, p_claimed_at timestamptz,
    p_ended_at timestamptz) RETURNS TABLE (errors jsonb)
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT awa.with_error(p_errors, n.error, p_attempt, p_ended_at, p_keep => 25)
      FROM (SELECT jsonb_strip_nulls(jsonb_build_object(
                'duration_s', round(extract(epoch FROM p_ended_at - p_claimed_at), 3),
                'runtime_id', p_runtime)) || (p_error - '{awaits_thread,keeps_key}'::text[])
            OFFSET 0) n(error);
END;
