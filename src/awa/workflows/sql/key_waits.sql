-- A workflow keeps its concurrency key while it waits, so other jobs of the key wait with it. These
-- functions name such a wait, and end one that would last for ever (see deadlocks.py).

-- Returns the workflows that hold a key while they wait for a signal, or while a descendant does.
-- index: deferred_jobs primary key; the indexes of awa.key_holders and awa.blocking_jobs
-- bound: p_limit holders, and 50 open steps below each
CREATE OR REPLACE FUNCTION awa.signals_holding_key(p_key text, p_limit int)
RETURNS TABLE (job_id bigint, kind text, receiver_id bigint, signals text[])
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
#variable_conflict use_column
BEGIN
    RETURN QUERY
    SELECT workflow.job_id, workflow.kind, receiver.job_id,
           ARRAY(SELECT signal #>> '{}'
                   FROM jsonb_path_query(receiver.metadata, '$._awa_awaits.signals[*]') signal)
      FROM (SELECT holder.job_id FROM awa.key_holders(p_key) holder
             ORDER BY holder.job_id LIMIT p_limit) holder
     CROSS JOIN LATERAL (
           SELECT deferred.job_id, deferred.kind, deferred.metadata -> '_awa_awaits' AS awaits
             FROM awa.deferred_jobs deferred WHERE deferred.job_id = holder.job_id
           UNION ALL  -- see awa.borrow_permit
           SELECT failed.job_id, failed.kind, '{"steps": []}' FROM awa.finished_jobs failed
            WHERE failed.job_id = holder.job_id AND nullif(failed.state, 'failed') IS NULL
           OFFSET 0) workflow
     CROSS JOIN LATERAL (
           SELECT CASE WHEN workflow.awaits ? 'signals' THEN workflow.job_id
                       WHEN workflow.awaits ? 'steps' THEN (
                            SELECT below.job_id FROM awa.blocking_jobs(workflow.job_id, 50) below
                             WHERE below.reason = 'signal') END AS job_id OFFSET 0) waiting
     CROSS JOIN LATERAL (SELECT deferred.job_id, deferred.state, deferred.metadata
                           FROM awa.deferred_jobs deferred
                          WHERE deferred.job_id = waiting.job_id OFFSET 0) receiver
     WHERE receiver.state = 'scheduled'
     ORDER BY workflow.job_id;
END $$;

-- Fails parked jobs that are part of a circle of keys, and returns how many. It changes nothing if
-- a job of the circle is locked, or has stopped waiting since the caller's transaction began.
-- moves: available (parked) -> failed
-- index: deferred_jobs primary key; the indexes of awa.apply_changes and awa.owe_follow_ups
-- bound: the given rows
-- params: the jobs to fail; the deferred jobs that form the circle; the error
CREATE OR REPLACE FUNCTION awa.fail_deadlocked(p_ids bigint[], p_members bigint[],
                                               p_error_kind text, p_message text) RETURNS int
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
    now_ constant timestamptz := clock_timestamp();
    error constant jsonb := jsonb_build_object('kind', p_error_kind, 'error', p_message);
    unchanged bigint[];
    letters bigint[];
BEGIN
    PERFORM awa.require_read_committed();
    unchanged := ARRAY(
        SELECT member.job_id FROM awa.deferred_jobs member
         WHERE member.job_id = ANY (p_ids || p_members)
           AND member.deferred_at <= now() AND member.held_by IS NULL
         ORDER BY member.job_id FOR UPDATE SKIP LOCKED);
    IF NOT unchanged @> (p_ids || p_members) THEN RETURN 0; END IF;
    PERFORM awa.apply_changes(ARRAY(
        SELECT change FROM awa.locked_jobs(p_ids) job, awa.change_of(
               job, 'failed', job.run_at,
               p_errors => awa.with_operator_error(job.errors, error, job.attempt, now_)) change));
    letters := ARRAY(
        SELECT failed.job_id FROM awa.finished_jobs failed
          JOIN awa.queue_meta meta ON meta.queue = failed.queue AND meta.dlq_enabled
         WHERE failed.job_id = ANY (p_ids));
    PERFORM awa.add_letters(letters, array_fill('{"reason": "terminal_error"}'::jsonb,
                                                ARRAY[cardinality(letters)]));
    PERFORM awa.owe_follow_ups(ARRAY(
        SELECT failed.job_id FROM awa.finished_jobs failed
         WHERE failed.job_id = ANY (p_ids)
           AND EXISTS (SELECT FROM awa.runtimes worker
                        WHERE failed.kind = ANY (worker.on_failed))));
    RETURN cardinality(p_ids);
END $$;
