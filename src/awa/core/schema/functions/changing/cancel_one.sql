-- As awa.cancel_waiting, for one job that awa.lock_holder has locked. That function's plans would
-- lock all partitions of the ring until the application's transaction ends.
-- moves: available | scheduled | retryable | waiting_external -> cancelled
-- index: deferred_jobs primary key; the indexes of awa.job_at, awa.follow_keys and awa.admit
-- bound: one job
-- params: the job, a reason or null, and its position (null: it is in awa.deferred_jobs)
CREATE OR REPLACE FUNCTION awa.cancel_one(
    p_job bigint, p_reason text, p_lane int DEFAULT NULL, p_seq bigint DEFAULT NULL,
    p_slot smallint DEFAULT NULL) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    own_txid constant xid8 := pg_current_xact_id();
    now_ constant timestamptz := clock_timestamp();
    job awa.deferred_jobs;
BEGIN
    PERFORM awa.require_read_committed();
    IF p_lane IS NULL THEN
        SELECT * INTO STRICT job FROM awa.deferred_jobs d WHERE d.job_id = p_job;
    ELSE
        job := awa.job_at(p_lane, p_seq, p_slot);
    END IF;
    INSERT INTO awa.finished_jobs
           (job_id, created_at, run_at, finalized_at, priority, attempt, max_attempts, route_shard,
            state, queue, kind, args, tags, metadata, errors, kept_columns)
    SELECT job.job_id, job.created_at, awa.due_time(job.parent_step, job.run_at), now_,
           job.priority, job.attempt, job.max_attempts, job.route_shard, 'cancelled', job.queue,
           job.kind, job.args, job.tags, job.metadata,
           awa.with_operator_error(job.errors, awa.cancel_error(p_reason), job.attempt, now_),
           job.kept_columns;
    IF p_lane IS NULL THEN
        DELETE FROM awa.deferred_jobs d WHERE d.job_id = p_job;
    ELSE
        PERFORM awa.leave_lanes(ARRAY[p_lane], ARRAY[p_seq], ARRAY[p_slot], 'cancelled');
    END IF;
    IF job.unique_key IS NOT NULL THEN
        PERFORM awa.follow_keys(ARRAY[p_job], ARRAY[job.unique_key], ARRAY[job.queue],
                                ARRAY[job.state], '{cancelled}');
    END IF;
    IF job.concurrency_key IS NOT NULL THEN
        PERFORM awa.release_places(own_txid, ARRAY[p_job], ARRAY[job.concurrency_key]);
        PERFORM awa.admit(own_txid, ARRAY[job.concurrency_key]);
    END IF;
END $$;
