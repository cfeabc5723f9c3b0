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
--        awa.items_of; primary keys of confirmed_jobs and announced_skips; ready_entries (job_id)
-- bound: the open operations; the given jobs, times the operations that can select them
-- Until an operation has confirmed its jobs or listed them as items, only its hold knows them.
CREATE OR REPLACE FUNCTION awa.about_to_stop(p_jobs bigint[])
RETURNS TABLE (job_id bigint, operation_id uuid)
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
#variable_conflict use_column
DECLARE
    given_ids int8multirange;
BEGIN
    IF p_jobs = '{}' OR NOT EXISTS (SELECT FROM awa.stopping_operations) THEN RETURN; END IF;
    given_ids := (SELECT range_agg(int8range(id, id + 1)) FROM unnest(p_jobs) id);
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
            SELECT known.job_id, operation.id, false FROM awa.stopping_operations operation
             CROSS JOIN LATERAL (
                   SELECT item.job_id FROM awa.items_of(operation.id, p_jobs) item
                    WHERE operation.started_at IS NOT NULL
                   UNION ALL
                   SELECT generate_series(lower(span), upper(span) - 1)
                     FROM awa.confirmed_jobs confirmed, unnest(confirmed.ids * given_ids) span
                    WHERE confirmed.operation_id = operation.id AND confirmed.block
                          BETWEEN lower(given_ids) >> 12 AND (upper(given_ids) - 1) >> 12) known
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
-- moves: available | scheduled | retryable | waiting_external -> cancelled
-- index: the indexes of awa.about_to_stop, awa.lock_superseded and awa.cancel_holders
-- bound: the given jobs
-- params: the holders, their keys, and the ids of the new jobs that will take these keys
-- If a job can't be cancelled here, it only loses its key, and is left to the operations.
CREATE OR REPLACE FUNCTION awa.supersede_holders(p_holders bigint[], p_keys bytea[],
                                                 p_jobs bigint[]) RETURNS boolean
LANGUAGE plpgsql VOLATILE STRICT AS $$
DECLARE
    stopped record;
    calls record;
BEGIN
    PERFORM awa.pause_point('supersede.before_search');
    SELECT array_agg(stop.job_id) AS holders, array_agg(stop.operation_id) AS operations
      INTO stopped FROM awa.about_to_stop(p_holders) stop;
    IF stopped.holders IS NULL THEN RETURN false; END IF;
    SELECT array_agg(call.holder) AS holders, array_agg(call.key) AS keys,
           array_agg(call.job_id) AS jobs, array_agg(call.cancels) AS cancels,
           array_agg(call.lane_id) AS lanes, array_agg(call.lane_seq) AS seqs,
           array_agg(call.slot) AS slots
      INTO calls
      FROM awa.lock_superseded(p_holders, p_keys, p_jobs, stopped.holders, stopped.operations) call;
    IF calls.holders IS NULL THEN RETURN false; END IF;
    PERFORM awa.cancel_holders(
                array_agg(call.holder),
                array_agg(format('superseded by job %s, a later call', call.job)),
                array_agg(call.lane), array_agg(call.seq), array_agg(call.slot))
       FROM unnest(calls.holders, calls.jobs, calls.cancels, calls.lanes, calls.seqs, calls.slots)
            call(holder, job, cancels, lane, seq, slot)
      WHERE call.cancels HAVING count(*) > 0;
    PERFORM awa.pause_point('supersede.after_cancel');
    DELETE FROM awa.unique_keys held
     WHERE held.key = ANY (calls.keys) AND (held.job_id IN (SELECT unnest(calls.holders))) IS TRUE;
    -- Without confirmed jobs, an operation would also select the new job when it begins.
    INSERT INTO awa.announced_skips (operation_id, job_id, reason)
    SELECT operation.id, pair.job, 'later_call'
      FROM (SELECT call.job, stop.operation_id
              FROM unnest(calls.holders, calls.jobs) call(holder, job)
              FULL JOIN unnest(stopped.holders, stopped.operations) stop(holder, operation_id)
                   USING (holder) OFFSET 0) pair
     CROSS JOIN LATERAL (SELECT * FROM awa.stopping_operations stopping
                          WHERE stopping.id = pair.operation_id OFFSET 0) operation
     WHERE pair.job IS NOT NULL AND operation.op_kind IN ('cancel', 'erase')
       AND operation.confirmed IS NULL AND operation.started_at IS NULL
        ON CONFLICT DO NOTHING;
    RETURN true;
END $$;

-- Returns the calls that supersede their holders, and locks their keys. `cancels` is true if the
-- holder is locked at the returned position, and may be cancelled.
-- index: the indexes of awa.await_holders and awa.holder_rows; primary keys
-- bound: the given jobs
-- params: as awa.supersede_holders; the columns of awa.about_to_stop
-- Two sets can each lock some of the same holders. They lock all keys in one order, so that they
-- can't deadlock. A custom plan knows the sizes of the arrays, and joins large ones by hash.
CREATE OR REPLACE FUNCTION awa.lock_superseded(
    p_holders bigint[], p_keys bytea[], p_jobs bigint[], p_stopped bigint[], p_operations uuid[])
RETURNS TABLE (holder bigint, key bytea, job_id bigint, cancels boolean, lane_id int,
               lane_seq bigint, slot smallint)
LANGUAGE plpgsql VOLATILE SET plan_cache_mode = force_custom_plan SET enable_seqscan = off AS $$
#variable_conflict use_column
DECLARE
    locks constant record := awa.await_holders(ARRAY(SELECT DISTINCT unnest(p_stopped)));
BEGIN
    RETURN QUERY
    WITH stops AS (  -- without the operations that have ended meanwhile
        SELECT stop.holder, bool_or(is_decided) AS is_decided,
               bool_or(is_decided AND (op_kind = 'erase' OR spec @> '{"running": true}'))
                   AS ends_attempt,
               -- An erasure by these fields might no longer find a job that has been cancelled.
               bool_or(op_kind = 'erase' AND filter ?| '{state,states,ties,ties_none,exclude,'
                       'awaits,error_contains,error_fingerprint,failed_at_gte,failed_at_lt}')
                   AS needs_job
          FROM unnest(p_stopped, p_operations) stop(holder, operation_id)
         CROSS JOIN LATERAL (SELECT * FROM awa.stopping_operations stopping
                              WHERE stopping.id = stop.operation_id OFFSET 0) operation
         GROUP BY stop.holder
    ), calls AS MATERIALIZED (
        SELECT call.*, place.holder IS NOT NULL AND NOT stop.needs_job AS cancels, place.lane,
               place.seq, place.slot
          FROM unnest(p_holders, p_keys, p_jobs) call(holder, key, job)
          JOIN stops stop ON stop.holder = call.holder
          LEFT JOIN unnest(locks.ids, locks.lanes, locks.seqs, locks.slots)
               place(holder, lane, seq, slot) ON place.holder = call.holder
          LEFT JOIN awa.holder_rows(locks.ids, locks.lanes, locks.seqs, locks.slots) job
            ON job.job_id = call.holder
          LEFT JOIN unnest(locks.others, locks.reasons) other(holder, reason)
            ON other.holder = call.holder
         WHERE CASE WHEN place.holder IS NULL
                    THEN other.reason = 'locked' OR other.reason = 'claimed' AND stop.ends_attempt
                    -- The operations spare a compensation, and a key may be meant to outlast a
                    -- cancellation.
                    WHEN job.metadata ? '_awa_compensates'
                         OR awa.holds_key_in(job.unique_key, 'cancelled') THEN false
                    WHEN stop.is_decided THEN true
                    -- Work that has begun isn't given up for an operation that may never stop it.
                    ELSE (job.state = 'waiting_external' OR awa.continues_work(job.metadata)
                          OR job.parent_step IS NOT NULL
                          OR awa.with_journal(ARRAY[job.job_id]) <> '{}') IS NOT TRUE END
         ORDER BY call.key
    )
    SELECT call.* FROM calls call
     CROSS JOIN LATERAL (SELECT FROM awa.unique_keys held
                          WHERE held.key = call.key AND held.job_id = call.holder
                          OFFSET 0 FOR UPDATE) held;
END $$;

-- As awa.lock_holders, but tries again for 0.25 s while another transaction has locked a job.
-- Returns the locked jobs with their positions, and the others with their reasons.
-- index: the indexes of awa.lock_holders and awa.explain_holders
CREATE OR REPLACE FUNCTION awa.await_holders(
    p_jobs bigint[], OUT ids bigint[], OUT lanes int[], OUT seqs bigint[], OUT slots smallint[],
    OUT others bigint[], OUT reasons text[])
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    locks_until constant timestamptz := clock_timestamp() + interval '0.25 s';
BEGIN
    others := p_jobs;
    LOOP
        SELECT ids || array_agg(holder.job_id), lanes || array_agg(holder.lane_id),
               seqs || array_agg(holder.lane_seq), slots || array_agg(holder.slot)
          INTO ids, lanes, seqs, slots FROM awa.lock_holders(others) holder;
        SELECT why.ids, why.reasons INTO others, reasons
          FROM awa.explain_holders(ARRAY(SELECT unnest(others) EXCEPT SELECT unnest(ids))) why;
        EXIT WHEN ('locked' = ANY (reasons)) IS NOT TRUE OR clock_timestamp() > locks_until;
        PERFORM pg_sleep(0.01);
    END LOOP;
END $$;
