-- As awa.cancel_waiting, for jobs that awa.lock_holders has locked. That function's plans would
-- lock all partitions of the ring until the application's transaction ends.
-- moves: available | scheduled | retryable | waiting_external -> cancelled
-- index: the indexes of awa.holder_rows, awa.follow_keys and awa.admit
-- bound: the given jobs
-- params: arrays of equal length: the job, a reason or null, and its position (null: it is in
--         awa.deferred_jobs)
CREATE OR REPLACE FUNCTION awa.cancel_holders(
    p_jobs bigint[], p_reasons text[], p_lanes int[], p_seqs bigint[], p_slots smallint[])
RETURNS void
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off AS $$
DECLARE
    own_txid constant xid8 := pg_current_xact_id();
    now_ constant timestamptz := clock_timestamp();
    old record;
BEGIN
    PERFORM awa.require_read_committed();
    WITH jobs AS MATERIALIZED (
        SELECT * FROM awa.holder_rows(p_jobs, p_lanes, p_seqs, p_slots)
    ), cancelled AS (
        INSERT INTO awa.finished_jobs
               (job_id, created_at, run_at, finalized_at, priority, attempt, max_attempts,
                route_shard, state, queue, kind, args, tags, metadata, errors, kept_columns)
        SELECT job.job_id, job.created_at, awa.due_time(job.parent_step, job.run_at), now_,
               job.priority, job.attempt, job.max_attempts, job.route_shard, 'cancelled', job.queue,
               job.kind, job.args, job.tags, job.metadata,
               awa.with_operator_error(job.errors, awa.cancel_error(given.reason), job.attempt,
                                       now_),
               job.kept_columns
          FROM jobs job
          FULL JOIN unnest(p_jobs, p_reasons) given(id, reason) ON given.id = job.job_id
    )
    SELECT array_agg(job.job_id) AS ids, array_agg(job.unique_key) AS recipes,
           array_agg(job.queue) AS queues, array_agg(job.state) AS states,
           array_agg(job.concurrency_key) AS keys
      INTO old FROM jobs job;
    IF array_position(p_lanes, NULL) IS NOT NULL THEN
        DELETE FROM awa.deferred_jobs d WHERE d.job_id = ANY (p_jobs);
    END IF;
    IF array_remove(p_lanes, NULL) <> '{}' THEN
        PERFORM awa.leave_lanes(array_remove(p_lanes, NULL), array_remove(p_seqs, NULL),
                                array_remove(p_slots, NULL), 'cancelled');
    END IF;
    IF array_remove(old.recipes, NULL) <> '{}' THEN
        PERFORM awa.follow_keys(old.ids, old.recipes, old.queues, old.states,
                                array_fill('cancelled'::text, ARRAY[cardinality(old.ids)]));
    END IF;
    IF array_remove(old.keys, NULL) <> '{}' THEN
        PERFORM awa.release_places(own_txid, old.ids, old.keys);
        PERFORM awa.admit(own_txid, old.keys);
    END IF;
END $$;

-- As awa.cancel_holders, for one job.
CREATE OR REPLACE FUNCTION awa.cancel_one(
    p_job bigint, p_reason text, p_lane int DEFAULT NULL, p_seq bigint DEFAULT NULL,
    p_slot smallint DEFAULT NULL) RETURNS void
LANGUAGE sql VOLATILE
    RETURN awa.cancel_holders(ARRAY[p_job], ARRAY[p_reason], ARRAY[p_lane], ARRAY[p_seq],
                              ARRAY[p_slot]);
