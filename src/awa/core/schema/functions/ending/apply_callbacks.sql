-- Applies the responses of callbacks to their waiting jobs, and returns the new state of each job.
-- moves: waiting_external -> completed | failed | retryable | available; nothing -> available |
--        scheduled
-- index: callbacks and deferred_jobs primary keys; the indexes of awa.insert_kept_follow_ups
-- bound: the given rows
-- params: the transaction id, taken before any position is drawn; locked and resolved callbacks,
--         whose jobs are locked or not visible to others
-- Called for a response, for a timeout, and when an attempt starts to wait after its response
-- has arrived.
-- Inserts the follow-ups of jobs that end.
CREATE OR REPLACE FUNCTION awa.apply_callbacks(p_txid xid8, p_ids uuid[])
RETURNS TABLE (callback_id uuid, lane_seq bigint, state text)
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off AS $$
#variable_conflict use_column
DECLARE
    now_ constant timestamptz := clock_timestamp();
    moved record;
BEGIN
    IF coalesce(cardinality(p_ids), 0) = 0 THEN RETURN; END IF;
    WITH due AS MATERIALIZED (
        SELECT c.lane_seq, c.attempted_at, c.resolution, c.payload, d.*,
               CASE WHEN c.resolution = 'complete' THEN 'completed'
                   WHEN c.resolution = 'resume' THEN 'available'
                    WHEN c.resolution = 'fail' OR d.attempt >= d.max_attempts THEN 'failed'
                         ELSE 'retryable' END AS goes,
               awa.with_error(d.errors, awa.callback_error(c), d.attempt, now_, 25) AS new_errors,
               coalesce(d.metadata, '{}') || jsonb_build_object('_awa_callback', jsonb_build_object(
                   'id', c.callback_id, 'resolution', c.resolution, 'payload',
                   c.payload)) AS new_metadata
          FROM awa.callbacks c
          JOIN awa.deferred_jobs d ON d.job_id = c.job_id AND d.callback_id = c.callback_id
         WHERE c.callback_id = ANY (p_ids) AND c.resolution IS NOT NULL
    ), deleted AS (
        DELETE FROM awa.deferred_jobs d USING due u WHERE d.job_id = u.job_id
            AND u.goes IN ('completed', 'failed')
    ), deferred AS (
        UPDATE awa.deferred_jobs d
           SET state = CASE u.goes WHEN 'available' THEN 'scheduled'
               ELSE 'retryable' END, callback_id = NULL, deferred_at = now_,
               run_at = now_ + make_interval(secs => CASE u.goes WHEN 'available' THEN 0
                                             ELSE awa.backoff_s(u.attempt) END),
               attempt = CASE u.goes WHEN 'available' THEN u.attempt - 1 ELSE u.attempt END,
               metadata = u.new_metadata, errors = u.new_errors
          FROM due u WHERE d.job_id = u.job_id AND u.goes IN ('available', 'retryable')
    ), finished AS (
        INSERT INTO awa.finished_jobs
               (job_id, created_at, run_at, attempted_at, finalized_at, priority, attempt,
                max_attempts, route_shard,
                state, queue, kind, args, tags, metadata, errors, kept_columns, runtime_id,
                kept_until)
        SELECT u.job_id, u.created_at, u.run_at, u.attempted_at, now_, u.priority, u.attempt,
               u.max_attempts, u.route_shard,
               u.goes, u.queue, u.kind, u.args, u.tags,
               CASE u.goes WHEN 'completed' THEN u.new_metadata - '_awa_progress'
                   ELSE u.new_metadata END,
               u.new_errors, u.kept_columns,
               awa.last_runtime(u.job_id, u.state, u.attempt, u.errors),
               CASE WHEN u.goes = 'completed' AND u.metadata ? '_awa_keep'
                   THEN awa.keep_job(u.metadata, now_) END
          FROM due u WHERE u.goes IN ('completed', 'failed')
    ), dead_letters AS (
        INSERT INTO awa.dlq_entries (job_id, dlq_at, reason, queue, kind, fingerprint, error)
        SELECT u.job_id, now_, CASE u.resolution WHEN 'fail' THEN 'callback_failed'
               ELSE 'attempts_exhausted' END, u.queue, u.kind,
               awa.error_fingerprint(u.new_errors->-1), left(u.new_errors->-1->>'error', 300)
          FROM due u JOIN awa.queue_meta m ON m.queue = u.queue AND m.dlq_enabled
         WHERE u.goes = 'failed'
    ), keys AS MATERIALIZED (
        SELECT awa.follow_keys(array_agg(u.job_id), array_agg(u.unique_key), array_agg(u.queue),
                               array_agg('waiting_external'::text),
                               array_agg(CASE u.goes WHEN 'available' THEN 'scheduled'
                                         ELSE u.goes END))
          FROM due u WHERE u.unique_key IS NOT NULL HAVING count(*) > 0
    ), marked AS (
        UPDATE awa.callbacks c SET applied_at = now_, led_to = u.goes FROM due u
            WHERE c.callback_id = u.callback_id
    ), children AS MATERIALIZED (
        SELECT array_agg(u.job_id) AS ids, array_agg(u.parent_step) AS steps,
               array_agg(nullif(u.payload, 'null')::json) AS payloads
          FROM due u WHERE u.parent_step IS NOT NULL AND u.goes = 'completed'
    )
    SELECT (SELECT c.ids FROM children c) AS children, (SELECT c.steps FROM children c) AS steps,
           (SELECT c.payloads FROM children c) AS payloads,
           array_agg(u.callback_id) AS ids, array_agg(u.lane_seq) AS seqs,
           array_agg(u.goes) AS states,
           array_agg(u.job_id) FILTER (WHERE u.concurrency_key IS NOT NULL) AS keyed,
           array_agg(u.concurrency_key) FILTER (WHERE u.concurrency_key IS NOT NULL) AS keys,
           array_agg(u.job_id) FILTER (WHERE u.goes = 'available') AS resumed,
           array_agg(DISTINCT u.queue) FILTER (WHERE u.goes = 'available') AS queues INTO moved
      FROM due u LEFT JOIN keys ON true;  -- PostgreSQL doesn't run a CTE that nothing reads
    IF moved.children IS NOT NULL THEN  -- the payload is the result that their workflow gets
        PERFORM awa.count_children(moved.children, moved.steps);
        PERFORM awa.keep_child_values(moved.children, moved.payloads);
    END IF;
    PERFORM awa.insert_kept_follow_ups(moved.ids, moved.states);
    IF moved.keyed IS NOT NULL THEN  -- workflows and sequential jobs hold up their keys
        PERFORM awa.release_places(p_txid, moved.keyed, moved.keys);
        PERFORM awa.admit(p_txid, moved.keys);
    END IF;
    IF moved.resumed IS NOT NULL THEN
        PERFORM awa.make_ready(p_txid, moved.resumed);
        PERFORM awa.announce_jobs(q) FROM unnest(moved.queues) q;
    END IF;
    RETURN QUERY SELECT * FROM unnest(moved.ids, moved.seqs, moved.states);
END $$;

-- Returns the error that a response adds to its job, or null.
CREATE OR REPLACE FUNCTION awa.callback_error(p_callback awa.callbacks) RETURNS jsonb
LANGUAGE sql STABLE
    RETURN CASE p_callback.resolution
           WHEN 'fail' THEN jsonb_build_object('error', 'the callback reported a failure', 'kind',
                                               'CallbackFailed')
           WHEN 'retry' THEN jsonb_build_object('error', 'the callback requested a retry',
                                                'kind', 'CallbackRetry')
           WHEN 'time_out' THEN jsonb_build_object('error',
                                                   format('no callback came by %s',
                                                          p_callback.expires_at), 'kind',
                                                          'CallbackTimeout')
           END || coalesce(p_callback.error, '{}');
