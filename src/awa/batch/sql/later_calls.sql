-- A call that merged into a job which an operation is about to stop would be stopped with it. So
-- the call *supersedes* that job: it cancels the job, and gets its key for a new one. Only one job
-- is left for the key, even if the operation is then stopped, rejected or undone.

-- Returns the open operations that stop jobs. `is_decided`: it stops each job that it selects, and
-- needs no approval or start time for that.
-- index: batch_operations_order
CREATE OR REPLACE VIEW awa.stopping_operations AS
SELECT id, op_kind, state, filter, spec, confirmed, started_at,
       op_kind IN ('cancel', 'erase') AND max_jobs IS NULL AND trial IS NULL
           AND approval ->> 'state' IS DISTINCT FROM 'requested'
           AND (not_before > clock_timestamp()) IS NOT TRUE AS is_decided
  FROM awa.batch_operations
 WHERE state IN ('pending', 'scanning', 'running', 'paused')
   AND (awa.kind_is(op_kind, 'cancels') OR op_kind = 'erase'
        OR undo_of IS NOT NULL AND awa.holds_by_default(op_kind, spec, undo_of, NULL));

-- Returns those of the given jobs that operations are about to stop, with these operations. Keeps
-- no lock on a partition.
-- index: the indexes of awa.stopping_operations, awa.rules_to_check, awa.rule_verdicts and
--        awa.item_of; primary keys of confirmed_jobs and announced_skips; ready_entries (job_id)
-- bound: the given jobs, times the operations that have no hold or whose hold can match them
-- Until an operation has confirmed its jobs or listed them as items, only its hold knows them.
CREATE OR REPLACE FUNCTION awa.about_to_stop(p_jobs bigint[])
RETURNS TABLE (job_id bigint, operation_id uuid)
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
#variable_conflict use_column
BEGIN
    IF p_jobs = '{}' OR NOT EXISTS (SELECT FROM awa.stopping_operations) THEN RETURN; END IF;
    BEGIN
        PERFORM awa.begin_ring_read();
        RETURN QUERY
        WITH places AS MATERIALIZED (  -- without a lane: not in the ring, or deferred since
            SELECT entry.lane_id,
                   range_agg(int8range(entry.lane_seq, entry.lane_seq + 1))
                       FILTER (WHERE entry.lane_id IS NOT NULL) AS seqs,
                   array_agg(given.id) FILTER (WHERE entry.lane_id IS NULL) AS ids
              FROM unnest(p_jobs) given(id)
              LEFT JOIN LATERAL (
                   SELECT stored.lane_id, stored.lane_seq FROM awa.ready_entries stored
                    WHERE stored.job_id = given.id
                      AND NOT EXISTS (SELECT FROM awa.deferred_jobs deferred
                                       WHERE deferred.job_id = given.id)
                    ORDER BY stored.lane_seq DESC LIMIT 1) entry ON true
             GROUP BY entry.lane_id
        ), candidates AS MATERIALIZED (
            SELECT matched.job_id, matched.rule_id AS operation_id, matched.verdict AS is_held
              FROM places, awa.rules_to_check(places.lane_id, places.seqs, places.ids) checked,
                   awa.rule_verdicts(places.lane_id, checked.seqs, checked.deferred_ids,
                                     checked.rules) matched
             WHERE matched.action = 'hold'
            UNION ALL
            SELECT unnest(p_jobs), operation.id, false FROM awa.stopping_operations operation
             WHERE NOT EXISTS (SELECT FROM awa.active_rules hold WHERE hold.id = operation.id
                               OFFSET 0)
        )
        SELECT candidate.job_id, operation.id
          FROM candidates candidate
         CROSS JOIN LATERAL (SELECT * FROM awa.stopping_operations stopping
                              WHERE stopping.id = candidate.operation_id OFFSET 0) operation
          LEFT JOIN LATERAL awa.item_of(operation.id, candidate.job_id) item ON true
         WHERE CASE WHEN item.state IS NOT NULL THEN item.state = 'pending'
                    WHEN operation.state = 'running' THEN false
                    WHEN operation.confirmed IS NOT NULL THEN EXISTS (
                        SELECT FROM awa.confirmed_jobs confirmed
                         WHERE confirmed.operation_id = operation.id
                           AND confirmed.block = candidate.job_id >> 12
                           AND confirmed.ids @> candidate.job_id)
                    -- The hold of a dedupe also covers the jobs that it keeps.
                    ELSE candidate.is_held AND operation.op_kind <> 'dedupe' END
           AND NOT EXISTS (SELECT FROM awa.announced_skips skip
                            WHERE skip.operation_id = operation.id
                              AND skip.job_id = candidate.job_id OFFSET 0);
        RAISE EXCEPTION 'release the locks' USING ERRCODE = 'AW003';
    EXCEPTION WHEN SQLSTATE 'AW003' THEN
        RETURN;
    END;
END $$;

-- Frees the keys of the jobs that operations are about to stop, and returns whether it freed any.
-- moves: the moves of awa.supersede_holder
-- index: the indexes of awa.about_to_stop and awa.supersede_holder
-- bound: the given jobs
-- params: the holders, their keys, and the ids of the new jobs that will take these keys
CREATE OR REPLACE FUNCTION awa.supersede_holders(p_holders bigint[], p_keys bytea[],
                                                 p_jobs bigint[]) RETURNS boolean
LANGUAGE plpgsql VOLATILE STRICT AS $$
DECLARE
    locks_until constant timestamptz := clock_timestamp() + interval '0.25 s';
    stop record;
    has_freed boolean := false;
BEGIN
    PERFORM awa.pause_point('supersede.before_search');
    FOR stop IN
        SELECT call.holder, call.key, call.job, array_agg(stopped.operation_id) AS operations
          FROM unnest(p_holders, p_keys, p_jobs) call(holder, key, job)
          -- A full join is never a nested loop.
          FULL JOIN awa.about_to_stop(p_holders) stopped ON stopped.job_id = call.holder
         GROUP BY 1, 2, 3 HAVING count(stopped.job_id) > 0 ORDER BY call.key
    LOOP
        CONTINUE WHEN NOT awa.supersede_holder(stop.holder, stop.key, stop.job, stop.operations,
                                               locks_until);
        has_freed := true;
        -- Without confirmed jobs, an operation would also select the new job when it begins.
        INSERT INTO awa.announced_skips (operation_id, job_id, reason)
        SELECT operation.id, stop.job, 'later_call' FROM awa.stopping_operations operation
         WHERE operation.id = ANY (stop.operations) AND operation.op_kind IN ('cancel', 'erase')
           AND operation.confirmed IS NULL AND operation.started_at IS NULL
            ON CONFLICT DO NOTHING;
    END LOOP;
    RETURN has_freed;
END $$;

-- Cancels a job that some operations are about to stop, and returns whether that has freed its key.
-- moves: available | scheduled | retryable | waiting_external -> cancelled
-- index: the indexes of awa.lock_holder and awa.cancel_one; primary keys
-- bound: one job; tries again while it is locked, until p_locks_until
-- params: the holder and its key; the id of the new job; the operations
-- If the job can't be cancelled here, it only loses its key, and is left to the operations.
CREATE OR REPLACE FUNCTION awa.supersede_holder(
    p_holder bigint, p_key bytea, p_job bigint, p_operations uuid[], p_locks_until timestamptz)
RETURNS boolean
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off AS $$
DECLARE
    stop record;
    place record;
    why_not text;
    job awa.deferred_jobs;
BEGIN
    SELECT bool_or(is_decided) AS is_decided,
           bool_or(is_decided AND (op_kind = 'erase' OR spec @> '{"running": true}'))
               AS ends_attempt,
           -- An erasure by these fields might no longer find a job that has been cancelled.
           bool_or(op_kind = 'erase' AND filter ?| '{state,states,ties,ties_none,exclude,awaits,'
                   'error_contains,error_fingerprint,failed_at_gte,failed_at_lt}') AS needs_job
      INTO stop FROM awa.stopping_operations WHERE id = ANY (p_operations);
    IF stop.is_decided IS NULL THEN RETURN false; END IF;  -- they have ended meanwhile
    LOOP
        SELECT * INTO place FROM awa.lock_holder(p_holder);
        why_not := CASE WHEN NOT FOUND THEN awa.explain_holder(p_holder) END;
        EXIT WHEN why_not IS DISTINCT FROM 'locked' OR clock_timestamp() > p_locks_until;
        PERFORM pg_sleep(0.01);
    END LOOP;
    IF NOT (why_not IS NULL OR why_not = 'locked' OR why_not = 'claimed' AND stop.ends_attempt)
       OR NOT awa.hold_keys(ARRAY[p_holder], ARRAY[p_key]) THEN
        RETURN false;
    END IF;
    IF why_not IS NULL THEN
        IF place.lane_id IS NULL THEN
            SELECT * INTO job FROM awa.deferred_jobs deferred WHERE deferred.job_id = p_holder;
        ELSE
            job := awa.job_at(place.lane_id, place.lane_seq, place.slot);
        END IF;
        -- The operations spare a compensation, and a key may be meant to outlast a cancellation.
        IF job.metadata ? '_awa_compensates' OR awa.holds_key_in(job.unique_key, 'cancelled')
           -- Work that has begun isn't given up for an operation that may never stop it.
           OR NOT stop.is_decided AND (
               job.state = 'waiting_external' OR awa.continues_work(job.metadata)
               OR job.parent_step IS NOT NULL OR awa.with_journal(ARRAY[p_holder]) <> '{}') THEN
            RETURN false;
        ELSIF NOT stop.needs_job THEN
            PERFORM awa.cancel_one(p_holder, format('superseded by job %s, a later call', p_job),
                                   place.lane_id, place.lane_seq, place.slot);
            RETURN true;
        END IF;
    END IF;
    DELETE FROM awa.unique_keys held WHERE held.key = p_key AND held.job_id = p_holder;
    RETURN FOUND;
END $$;
