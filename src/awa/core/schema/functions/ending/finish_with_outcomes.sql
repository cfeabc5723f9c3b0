-- Ends attempts for awa.finish: closes those that the caller still owns and stores each job's new
-- place.
-- moves: running -> completed | retryable | scheduled | available | failed | cancelled |
--        waiting_external
-- index: ready_entries (lane_id, lane_seq); attempts and callbacks primary keys
-- bound: the given rows
-- params: as awa.finish, and the transaction id, taken before any position is drawn
-- An attempt that doesn't count towards max_attempts is closed as snoozed, to keep it out of the
-- failure rate of its kind.
CREATE OR REPLACE FUNCTION awa.finish_with_outcomes(
    p_txid xid8, p_runtime uuid, p_lanes int[], p_claim_nos bigint[], p_seqs bigint[],
    p_outcomes text[],
    p_delays_s float8[], p_errors jsonb[], p_metadata jsonb[], p_callbacks uuid[])
RETURNS TABLE (lane_seq bigint, state text)
LANGUAGE plpgsql VOLATILE AS $$
#variable_conflict use_column
DECLARE
    now_ constant timestamptz := clock_timestamp();
BEGIN
    RETURN QUERY
    WITH given AS MATERIALIZED (
        SELECT * FROM awa.reported_outcomes(p_lanes, p_claim_nos, p_seqs, p_outcomes, p_delays_s,
                                            p_errors, p_metadata, p_callbacks)
    ), owned AS MATERIALIZED (
        SELECT o.slot, o.claimed_at, g.*
          FROM awa.own_positions(p_runtime, p_lanes, p_claim_nos, p_seqs) o
          JOIN given g ON g.lane_id = o.lane_id AND g.claim_no = o.claim_no AND o.own @> g.lane_seq
    ), job AS MATERIALIZED (
        SELECT o.claim_no, o.claimed_at, o.callback_id, o.error, r.*, n.counted, v.*, l.queue,
               l.priority,
               CASE WHEN o.outcome = 'waiting' THEN o.expires_at
                    WHEN o.outcome IN ('retried', 'snoozed') THEN now_ + make_interval(
                        secs => coalesce(o.delay_s, awa.backoff_s(n.counted + 1))) END AS next_at
          FROM owned o
          -- The range condition, OFFSET and ORDER BY force the plan. With outdated statistics, any
          -- other plan reads the whole lane for each position.
         CROSS JOIN LATERAL (SELECT e.* FROM awa.ready_entries e
                              WHERE e.slot = o.slot AND e.lane_id = o.lane_id
                                AND e.lane_seq >= o.lane_seq AND e.lane_seq < o.lane_seq + 1
                              ORDER BY e.lane_seq OFFSET 0) r
         CROSS JOIN LATERAL (
               SELECT CASE WHEN r.attempt > 0 AND o.outcome <> 'completed'
                                AND r.metadata ? '_awa_workflow'
                           THEN awa.counted_attempts(r.job_id, r.attempt, o.claimed_at)
                           ELSE r.attempt END OFFSET 0) n(counted)
          JOIN awa.lanes l ON l.lane_id = o.lane_id
          LEFT JOIN awa.attempts a ON a.lane_seq = o.lane_seq AND a.claim_no = o.claim_no
         CROSS JOIN LATERAL awa.values_after_attempt(
               o.outcome, o.error, o.new_metadata, n.counted + 1, p_runtime, o.claimed_at, now_,
               r.max_attempts, r.unique_key, r.errors, r.metadata, a) v
    ), closed AS MATERIALIZED (
        SELECT awa.close_attempts(array_agg(j.slot), array_agg(j.lane_id), array_agg(j.claim_no),
                                  array_agg(j.lane_seq),
                                  array_agg(CASE WHEN j.allowed > j.max_attempts THEN 'snoozed'
                                                 ELSE j.outcome END), now_) AS done
          FROM job j
    ), deferred AS (
        INSERT INTO awa.deferred_jobs
               (job_id, created_at, run_at, deferred_at, priority, attempt, max_attempts,
                route_shard, state, queue, kind, args, tags, metadata, errors, kept_columns,
                callback_id, unknown_until)
        SELECT j.job_id, j.created_at, j.next_at, now_, j.priority,
               CASE WHEN j.outcome = 'snoozed' THEN j.counted ELSE j.counted + 1 END, j.allowed,
               j.route_shard, awa.state_after(j.outcome), j.queue, j.kind, j.args, j.tags, j.merged,
               j.new_errors, j.kept_columns, j.callback_id,
               CASE WHEN j.outcome = 'snoozed' AND j.error ->> 'kind' = 'UnknownJobKind'
                    THEN j.next_at END
          FROM job j WHERE j.outcome IN ('retried', 'snoozed', 'waiting') RETURNING 1
    ), waits AS (
        UPDATE awa.callbacks c SET waiting_since = now_
          FROM job j WHERE j.outcome = 'waiting' AND c.callback_id = j.callback_id
    ), finished AS (
        INSERT INTO awa.finished_jobs
               (job_id, created_at, run_at, attempted_at, finalized_at, priority, attempt,
                max_attempts, route_shard, state, queue, kind, args, tags, metadata, errors,
                kept_columns, runtime_id, kept_until)
        SELECT j.job_id, j.created_at, j.run_at, j.claimed_at, now_, j.priority, j.counted + 1,
               j.max_attempts, j.route_shard, awa.state_after(j.outcome), j.queue, j.kind, j.args,
               j.tags,
               CASE WHEN j.outcome = 'recorded' THEN j.merged - '_awa_progress' ELSE j.merged END,
               j.new_errors, j.kept_columns, p_runtime,
               CASE WHEN j.outcome = 'recorded' AND j.merged ? '_awa_keep'
                    THEN awa.keep_job(j.merged, now_) END
          FROM job j WHERE j.outcome IN ('failed', 'cancelled', 'recorded') RETURNING 1
    ), dead_letters AS (
        INSERT INTO awa.dlq_entries (job_id, dlq_at, reason, queue, kind, fingerprint, error)
        SELECT j.job_id, now_, j.dlq_reason, j.queue, j.kind,
               awa.error_fingerprint(j.new_errors -> -1), left(j.new_errors -> -1 ->> 'error', 300)
          FROM job j JOIN awa.queue_meta m ON m.queue = j.queue AND m.dlq_enabled
         WHERE j.outcome = 'failed'
    ), handed_back AS (
        INSERT INTO awa.ready_entries
               (lane_seq, job_id, txid, ready_at, created_at, run_at, lane_id, slot, attempt,
                max_attempts, route_shard, kind, args, tags, metadata, errors, kept_columns)
        SELECT nextval('awa.job_positions'), k.job_id, p_txid, k.ready_at, k.created_at, k.run_at,
               k.lane_id, (SELECT g.current_slot FROM awa.ring g), k.counted, k.max_attempts,
               k.route_shard, k.kind, k.args, k.tags, k.merged, k.errors, k.kept_columns
          FROM (SELECT * FROM job j WHERE j.outcome = 'returned' ORDER BY j.lane_seq OFFSET 0) k
    ), keys AS MATERIALIZED (
        SELECT awa.follow_keys(array_agg(j.job_id), array_agg(j.unique_key), array_agg(j.queue),
                               array_agg('running'::text), array_agg(awa.state_after(j.outcome)))
          FROM job j WHERE j.unique_key IS NOT NULL HAVING count(*) > 0
    ), handlers AS MATERIALIZED (
        SELECT awa.await_handler(j.concurrency_key, j.lane_seq, j.job_id,
                                 coalesce(p_runtime, awa.error_runtime(j.error)))
          FROM job j WHERE j.error ->> 'kind' IN ('DeadlineExceeded', 'Cancelled', 'Shutdown')
           AND awa.is_sequential(j.concurrency_key, j.metadata)
    ), places AS MATERIALIZED (
        SELECT awa.release_places(p_txid, array_agg(j.job_id), array_agg(j.concurrency_key))
          FROM job j WHERE j.concurrency_key IS NOT NULL
           AND j.outcome <> 'returned' HAVING count(*) > 0
           -- Writes the new rows first, because they keep the order of sequential jobs.
           AND count(*) + (SELECT count(*) FROM deferred) + (SELECT count(*) FROM finished) > 0
           AND count(*) + (SELECT count(*) FROM handlers) > 0
    ), children AS MATERIALIZED (
        SELECT awa.count_children(array_agg(j.job_id), array_agg(j.parent_step))
          FROM job j WHERE j.parent_step IS NOT NULL
           AND j.outcome IN ('completed', 'recorded') HAVING count(*) > 0
    ), culprits AS MATERIALIZED (
        SELECT awa.add_culprit_events(array_agg(j.job_id), array_agg(j.kind), array_agg(j.queue),
                                      array_agg(j.error))
          FROM job j WHERE j.error ->> 'kind' = 'WorkerKilled' AND j.error ? 'exit'
        HAVING count(*) > 0
    )
    -- Joined, because PostgreSQL doesn't run a CTE that nothing reads.
    SELECT j.lane_seq, awa.state_after(j.outcome) FROM job j CROSS JOIN closed
      LEFT JOIN keys ON true LEFT JOIN places ON true LEFT JOIN children ON true
      LEFT JOIN culprits ON true CROSS JOIN (SELECT count(*) FROM handlers) awaited;
    IF 'returned' = ANY (p_outcomes) THEN
        PERFORM awa.notify_if_idle(l.queue) FROM awa.lanes l WHERE l.lane_id = ANY (p_lanes);
    END IF;
END $$;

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

-- Returns one row: an attempt's final outcome, its job's new max_attempts, errors and metadata,
-- and the reason to record if the job becomes a dead letter. It is inlined.
-- params: the reported outcome, error and metadata; the attempt's number, runtime, start and end;
--         the job's current values; the progress and metadata that the attempt has saved, if any
-- An error with "counts": false raises max_attempts by one, so that each attempt keeps its own
-- number.
CREATE OR REPLACE FUNCTION awa.values_after_attempt(
    p_outcome text, p_error jsonb, p_new_metadata jsonb,
    p_attempt int, p_runtime uuid, p_claimed_at timestamptz, p_ended_at timestamptz,
    p_max_attempts smallint, p_unique_key bytea, p_errors jsonb, p_metadata jsonb,
    p_saved awa.attempts)
RETURNS TABLE (outcome awa.attempt_outcome, allowed int, new_errors jsonb, merged jsonb,
               dlq_reason text)
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT CASE WHEN p_outcome = 'retried' AND p_attempt >= m.allowed THEN 'failed'
                -- A key that outlives completion needs a row, so that retention can release it.
                WHEN p_outcome = 'completed'
                     AND (p_new_metadata IS NOT NULL OR p_saved.metadata IS NOT NULL
                          OR awa.holds_key_in(p_unique_key, 'completed')) THEN 'recorded'
                ELSE p_outcome END::awa.attempt_outcome,
           m.allowed,
           awa.with_error(p_errors, jsonb_strip_nulls(jsonb_build_object(
               'duration_s', round(extract(epoch FROM p_ended_at - p_claimed_at), 3),
               'runtime_id', p_runtime)) || p_error, p_attempt, p_ended_at, p_keep => 25),
           CASE WHEN p_new_metadata IS NULL AND p_saved.lane_seq IS NULL THEN p_metadata
                ELSE awa.with_progress(
                         coalesce(p_metadata, '{}') || coalesce(p_saved.metadata, '{}'),
                         p_saved.progress) || coalesce(p_new_metadata, '{}') END,
           CASE WHEN p_outcome = 'retried' THEN 'attempts_exhausted' ELSE 'terminal_error' END
      FROM (SELECT CASE WHEN p_error -> 'counts' = 'false'
                        THEN least(greatest(p_max_attempts, p_attempt) + 1, 1000)
                        ELSE p_max_attempts END) m(allowed);
END;
