-- Restores the values that locked jobs had before an operation changed them. Jobs that have changed
-- since then are skipped.
-- moves: available | scheduled | retryable | waiting_external | failed | cancelled -> any of them
-- index: batch_operation_blocks primary key, then the indexes of awa.relocate, awa.restore_jobs and
--        awa.amend_jobs
-- bound: the given rows, and one call of awa.relocate or awa.amend_jobs for each distinct value of
--        `before`
-- params: the operation to undo; the result of awa.lock_jobs_set in this transaction (null
--         positions: not in a lane). Returns the same as awa.relocate. For skipped jobs, the
--         outcome is moved_away, changed_since, waiting_external, finished, cancelled,
--         was_running, forgotten, or that of awa.undo_failures.
-- Runs in a new statement after the caller has locked the rows, so it sees all committed changes.
-- With p_also_ran, a job that still waits in the queue to which it was moved returns even if it has
-- run since.
CREATE OR REPLACE FUNCTION awa.undo_changes(
    p_operation uuid, p_ids bigint[], p_lanes int[], p_seqs bigint[], p_slots smallint[],
    p_also_ran boolean DEFAULT false)
RETURNS SETOF awa.change_result
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
#variable_conflict use_column
DECLARE
    jobs record;  -- a group of jobs that one call can restore, or that share a reason to be skipped
    refused awa.change_result[];
    others record;
BEGIN
    PERFORM awa.require_read_committed();
    FOR jobs IN
        -- Most jobs are still at the position where the operation left them. Only the others need
        -- the full check.
        WITH untouched_jobs AS MATERIALIZED (
            SELECT * FROM awa.jobs_as_left(p_operation, p_ids, p_lanes, p_seqs, p_slots)
        ), checked_jobs AS (
            SELECT job.*
              FROM awa.without_jobs(p_ids, p_lanes, p_seqs, p_slots,
                                    ARRAY(SELECT job_id FROM untouched_jobs)) remaining,
                   awa.values_to_restore(p_operation, remaining.ids, remaining.lanes,
                                         remaining.seqs, remaining.slots, p_also_ran) job
             WHERE remaining.ids <> '{}'
        )
        SELECT job.why AS skip_reason,
               job.before ? 'state' AS restores_state,
               CASE WHEN NOT job.before ? 'state' THEN job.before END AS shared_before,
               array_agg(job.before) AS befores,
               array_agg(job.job_id) AS ids,
               array_agg(job.lane_id) AS lanes,
               array_agg(job.lane_seq) AS seqs,
               array_agg(job.slot) AS slots
          FROM (SELECT * FROM untouched_jobs UNION ALL SELECT * FROM checked_jobs) job
         GROUP BY skip_reason, restores_state, shared_before
         ORDER BY skip_reason, restores_state, shared_before
    LOOP
        IF jobs.restores_state THEN
            -- The operation changed their state or due time, as a cancellation or a retry does.
            refused := ARRAY(SELECT result
                               FROM awa.undo_failures(p_operation, jobs.ids, jobs.befores) result);
            others := awa.without_jobs(jobs.ids, jobs.lanes, jobs.seqs, jobs.slots,
                                       ARRAY(SELECT job_id FROM unnest(refused)));
            RETURN QUERY
            SELECT * FROM unnest(refused)
            UNION ALL
            SELECT * FROM awa.restore_jobs(
                others.ids, others.lanes, others.seqs, others.slots,
                CASE WHEN cardinality(refused) = 0 THEN jobs.befores
                     ELSE ARRAY(SELECT jobs.befores[array_position(jobs.ids, id)]
                                  FROM unnest(others.ids) id) END);
        ELSIF jobs.shared_before ?| '{with_tags,without_tags,max_attempts}' THEN
            RETURN QUERY SELECT * FROM awa.amend_jobs(
                jobs.ids, jobs.lanes, jobs.seqs, jobs.slots, jobs.shared_before);
        ELSIF jobs.skip_reason IS NULL THEN
            -- The operation changed their queue or priority.
            RETURN QUERY SELECT * FROM awa.relocate(
                jobs.ids, jobs.lanes, jobs.seqs, jobs.slots, jobs.shared_before ->> 'queue',
                (jobs.shared_before ->> 'priority')::int, jobs.shared_before);
        ELSE
            RETURN QUERY
            SELECT result.*
              FROM unnest(jobs.ids) job(id), awa.not_moved(job.id, jobs.skip_reason) result;
        END IF;
    END LOOP;
END $$;

-- As awa.values_to_restore, but only for the jobs that need no further check: those at the position
-- where the operation left them. It is inlined.
-- index: batch_operation_blocks primary key
-- bound: the given rows
-- The attempts that a retry has set can change in place, so its jobs aren't among them.
CREATE OR REPLACE FUNCTION awa.jobs_as_left(
    p_operation uuid, p_ids bigint[], p_lanes int[], p_seqs bigint[], p_slots smallint[])
RETURNS TABLE (job_id bigint, lane_id int, lane_seq bigint, slot smallint, why text, before jsonb)
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT u.*, NULL::text, i.before
      FROM (SELECT unnest(p_ids), unnest(p_lanes), unnest(p_seqs), unnest(p_slots))
           u(id, lane_id, lane_seq, slot)
      -- A full join prevents a nested loop, and coalesce keeps the planner from simplifying it.
      FULL JOIN (SELECT x.job_id, x.lane_seq, x.before FROM awa.items_of(p_operation, p_ids) x
                  WHERE x.state = 'processed') i ON i.job_id = u.id
     WHERE coalesce(i.lane_seq = u.lane_seq AND NOT i.before ?& '{state,instead_of}', false)
       AND array_remove(p_lanes, NULL) <> '{}';
END;

-- Returns whether an undo would overwrite a value that was set after its operation. A job's place
-- doesn't show this for changes in place, once a deferred job has entered its lane, or once a rule
-- has held it.
-- params: `before` and the time of the operation's item; then the job's current values
CREATE OR REPLACE FUNCTION awa.is_set_since(p_before jsonb, p_at timestamptz, p_run_at timestamptz,
                                            p_max_attempts smallint, p_replaced_at timestamptz)
RETURNS boolean
LANGUAGE sql STABLE
    RETURN (p_replaced_at > p_at OR p_max_attempts <> (p_before ->> 'instead_of')::int
            OR p_run_at <> (p_before ->> 'instead_of_run_at')::timestamptz
               -- Unless the job has only got its turn. Release 2.0 stored the sort key here.
               AND CASE WHEN awa.is_behind_window((p_before ->> 'instead_of_run_at')::timestamptz)
                        THEN p_run_at > now() AND p_run_at + awa.window_delay()
                                                  <> (p_before ->> 'instead_of_run_at')::timestamptz
                        ELSE NOT (p_before ? 'awaits_turn' AND p_run_at <= now()) END
            -- The operation made the job due at once, and it has got a newer time since.
            OR p_before ? 'run_at' AND NOT p_before ? 'instead_of_run_at' AND p_run_at > p_at)
           IS TRUE;

-- Returns whether an enqueue into the old queue replaced a job after an operation had only moved
-- it. The replaced job stayed in the new queue, so an undo may still move it back.
-- params: `before`, the time and the new queue of the operation's item; the job's current values
CREATE OR REPLACE FUNCTION awa.is_wanted_back(p_before jsonb, p_at timestamptz, p_queue text,
                                              p_now_queue text, p_metadata jsonb,
                                              p_replaced_at timestamptz) RETURNS boolean
LANGUAGE sql IMMUTABLE
    RETURN p_replaced_at > p_at AND p_now_queue = p_queue AND NOT p_before ?| '{state,priority}'
       AND p_metadata -> '_awa_original_queue' = p_before -> 'queue';

-- Returns the values that each job had before the operation, or why the job can't be restored.
-- index: batch_operation_blocks, lanes, deferred_jobs and finished_jobs primary keys; ready_entries
--        (lane_id, lane_seq) for jobs with a new position
-- bound: the given rows
-- params: as awa.undo_changes
-- An item without a lane belongs to a job that the operation has ended.
CREATE OR REPLACE FUNCTION awa.values_to_restore(
    p_operation uuid, p_ids bigint[], p_lanes int[], p_seqs bigint[], p_slots smallint[],
    p_also_ran boolean DEFAULT false)
RETURNS TABLE (job_id bigint, lane_id int, lane_seq bigint, slot smallint, why text, before jsonb)
LANGUAGE sql VOLATILE AS $$
    WITH checked_jobs AS (
        SELECT job.id, job.lane_id, job.lane_seq, job.slot, item.before,
               -- The first matching case decides. Null means that the job can be restored.
               CASE WHEN item.before IS NULL THEN 'forgotten'
                    WHEN item.before = '{"state": "running"}' THEN 'was_running'

                    -- An ended job is restored only if the operation itself ended it. The first
                    -- case is a shortcut, because awa.is_as_ended is too slow to call for each job.
                    WHEN ended.state = 'cancelled'
                         AND ended.finalized_at <= item.processed_at
                         AND item.lane_id IS NULL
                         AND NOT item.before ?| '{dlq,callback_id}' THEN NULL
                    WHEN ended.job_id IS NOT NULL
                         AND (SELECT awa.is_as_ended(item_row, ended.finalized_at)
                                FROM awa.item_of(p_operation, job.id) item_row) THEN NULL
                    WHEN ended.state = 'cancelled' THEN 'cancelled'
                    WHEN ended.job_id IS NOT NULL THEN 'finished'

                    -- A waiting job is restored unless that would overwrite a later change.
                    WHEN awa.is_wanted_back(
                             item.before, item.processed_at, item_lane.queue,
                             coalesce(deferred.queue, job_lane.queue),
                             coalesce(deferred.metadata, entry.metadata),
                             coalesce(deferred.replaced_at, entry.replaced_at)) THEN NULL
                    WHEN p_also_ran THEN nullif(waiting_check.why, 'changed_since')
                    WHEN waiting_check.why IS NOT NULL THEN waiting_check.why
                    WHEN awa.is_set_since(
                             item.before, item.processed_at,
                             coalesce(awa.due_time(deferred.parent_step, deferred.run_at),
                                      entry.run_at, entry.created_at),
                             coalesce(deferred.max_attempts, entry.max_attempts),
                             coalesce(deferred.replaced_at, entry.replaced_at)) THEN 'changed_since'
               END AS why
          FROM (SELECT unnest(p_ids), unnest(p_lanes), unnest(p_seqs), unnest(p_slots))
               job(id, lane_id, lane_seq, slot)
          -- A full join prevents a nested loop. It adds no rows, because each row matches a job.
          FULL JOIN (SELECT * FROM awa.items_of(p_operation, p_ids)
                      WHERE state = 'processed') item ON item.job_id = job.id
          FULL JOIN (SELECT d.* FROM awa.deferred_jobs d
                      WHERE d.job_id = ANY (awa.outside_lanes(p_ids, p_lanes))
                      ORDER BY d.job_id) deferred ON deferred.job_id = job.id
          FULL JOIN (SELECT f.* FROM awa.finished_jobs f
                      WHERE f.job_id = ANY (awa.outside_lanes(p_ids, p_lanes))) ended
            ON ended.job_id = job.id
          -- The lane in which the operation left the job, and its current lane. They can only
          -- differ if the position does, so they aren't read otherwise.
          LEFT JOIN LATERAL (SELECT l.* FROM awa.lanes l
                              WHERE l.lane_id = item.lane_id
                                AND (item.lane_seq = job.lane_seq) IS NOT TRUE
                             OFFSET 0) item_lane ON true
          LEFT JOIN LATERAL (SELECT l.* FROM awa.lanes l
                              WHERE l.lane_id = job.lane_id
                                AND item_lane.lane_id IS NOT NULL
                             OFFSET 0) job_lane ON true
          LEFT JOIN LATERAL (SELECT e.* FROM awa.ready_entries e
                              WHERE (item.lane_seq IS DISTINCT FROM job.lane_seq
                                     OR item.before ?& '{state,instead_of}')
                                AND e.slot = job.slot
                                AND e.lane_id = job.lane_id
                                AND e.lane_seq = job.lane_seq
                             OFFSET 0) entry ON true
         CROSS JOIN LATERAL awa.check_waiting(
               p_operation, job.id, item.before, item.processed_at,
               item.lane_id, item_lane.queue, item_lane.priority, item.lane_seq, item.attempt,
               p_now_state => deferred.state,
               p_now_queue => coalesce(deferred.queue, job_lane.queue),
               p_now_priority => coalesce(deferred.priority, job_lane.priority),
               p_now_seq => job.lane_seq,
               p_now_attempt => coalesce(deferred.attempt, entry.attempt),
               p_deferred_at => coalesce(deferred.first_deferred_at, deferred.deferred_at)
               ) waiting_check
        OFFSET 0  -- computes `why` once, and not at each reference
    )
    SELECT id, lane_id, lane_seq, slot, why, CASE WHEN why IS NULL THEN before END
      FROM checked_jobs;
$$;

-- Returns whether an ended job hasn't changed since an operation ended it, and can be restored. A
-- job can wait for its callback again if that is open, or has a response that it hasn't got.
-- index: callbacks primary key
-- params: the operation's item, and when the job ended
CREATE OR REPLACE FUNCTION awa.is_as_ended(p_item awa.batch_operation_items,
                                           p_finalized_at timestamptz) RETURNS boolean
LANGUAGE sql STABLE AS $$
    SELECT p_item.lane_id IS NULL AND p_finalized_at <= p_item.processed_at
       AND NOT p_item.before @> '{"state": "cancelled"}'  -- revived, and ended by a kept response
       AND p_item.before @> '{"dlq": null}'  -- the operation has made it a dead letter
           = EXISTS (SELECT FROM awa.dlq_entries q WHERE q.job_id = p_item.job_id)
       AND (p_item.before ->> 'callback_id' IS NULL
            OR EXISTS (SELECT FROM awa.callbacks c
                        WHERE c.callback_id = (p_item.before ->> 'callback_id')::uuid
                          AND c.applied_at IS NULL AND c.resolution IS DISTINCT FROM 'abandoned'));
$$;

-- Returns null if a waiting job hasn't changed since an operation moved it, otherwise the reason
-- why it can't be restored.
-- params: queue, priority, position and attempt after the operation (null position: deferred), then
--         the current ones
-- A job in a lane must still have the same position. It gets a new one if it runs again, or is
-- moved away and back. A deferred job must have the same queue, priority and attempt. It may have
-- been promoted into a lane in the meantime.
CREATE OR REPLACE FUNCTION awa.undo_skip_reason(
    p_queue text, p_priority smallint, p_seq bigint, p_attempt smallint,
    p_now_queue text, p_now_priority smallint, p_now_seq bigint,
    p_now_attempt smallint) RETURNS text
LANGUAGE sql IMMUTABLE
    RETURN CASE WHEN p_now_queue <> p_queue OR p_now_priority <> p_priority THEN 'moved_away'
                WHEN p_seq IS NULL AND p_now_attempt = p_attempt THEN NULL
                WHEN p_seq = p_now_seq THEN NULL
                ELSE 'changed_since' END;

-- Returns true if a job has the position that an item recorded. A job that was left deferred must
-- not have run or been deferred again.
-- params: the item's position, attempt and time; then the same values of the job
CREATE OR REPLACE FUNCTION awa.is_same_place(
    p_seq bigint, p_attempt smallint, p_at timestamptz,
    p_now_seq bigint, p_now_attempt smallint, p_deferred_at timestamptz) RETURNS boolean
LANGUAGE sql IMMUTABLE
    RETURN CASE WHEN p_seq IS NOT NULL THEN p_now_seq = p_seq
                ELSE p_attempt = p_now_attempt AND (p_deferred_at > p_at) IS NOT TRUE END;

-- Returns a job's current place, and the earlier places that are equivalent to it. An undo cancels
-- out its operation, so the place after the undo is equivalent to the place before the operation.
-- This repeats for earlier undos, until any other change ends the chain.
-- index: batch_operations (submitted_at, id), batch_operation_blocks primary key
-- bound: for each step, one look-up per undo that was submitted after the operation
-- params: the operation, the job, and when the operation changed it; the job's current values
CREATE OR REPLACE FUNCTION awa.earlier_places(
    p_operation uuid, p_id bigint, p_at timestamptz, p_seq bigint, p_attempt smallint,
    p_deferred_at timestamptz)
RETURNS TABLE (seq bigint, deferred_at timestamptz)
LANGUAGE sql STABLE BEGIN ATOMIC
    WITH RECURSIVE undos AS MATERIALIZED (
        SELECT o.id, o.undo_of FROM awa.batch_operations o
         WHERE o.undo_of <> p_operation
           AND NOT o.spec ? 'also_ran'  -- such an undo can't take back an attempt
           AND o.submitted_at > (SELECT x.submitted_at FROM awa.batch_operations x
                                  WHERE x.id = p_operation)
    ), places(seq, deferred_at, until) AS (
        SELECT p_seq, p_deferred_at, 'infinity'::timestamptz
        UNION ALL
        SELECT s.* FROM places p CROSS JOIN LATERAL (
            SELECT b.found_seq, b.found_deferred_at, least(b.processed_at, u.processed_at)
              FROM undos o
             CROSS JOIN awa.item_of(o.id, p_id) u
             CROSS JOIN awa.item_of(o.undo_of, u.job_id) b
             WHERE u.state = 'processed' AND u.processed_at < p.until AND b.processed_at > p_at
               AND num_nonnulls(b.found_seq, b.found_deferred_at) > 0
               AND awa.is_same_place(u.lane_seq, u.attempt, u.processed_at, p.seq, p_attempt,
                                     p.deferred_at)
             ORDER BY u.processed_at DESC LIMIT 1) s
    )
    SELECT p.seq, p.deferred_at FROM places p;
END;

-- Returns one row: why a job that hasn't ended can't be restored, or null if it can. An undo and
-- its preview both use it.
-- index: the indexes of awa.earlier_places, only for jobs that seem to have changed
-- params: the operation; the values of its item, with the queue and priority of the item's lane;
--         then the job's current values
-- Returns a table, because PostgreSQL doesn't inline a scalar function with a subquery.
CREATE OR REPLACE FUNCTION awa.check_waiting(
    p_operation uuid, p_id bigint, p_before jsonb, p_at timestamptz, p_lane int, p_queue text,
    p_priority smallint, p_seq bigint, p_attempt smallint, p_now_state text, p_now_queue text,
    p_now_priority smallint, p_now_seq bigint, p_now_attempt smallint, p_deferred_at timestamptz)
RETURNS TABLE (why text)
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT CASE WHEN p_lane IS NULL THEN 'changed_since'
                WHEN p_now_state = 'waiting_external' AND NOT p_before ? 'state'
                     THEN 'waiting_external'
                WHEN k.why IS NULL AND (p_deferred_at > p_at AND p_before ? 'state') IS NOT TRUE
                     THEN NULL
                WHEN k.why = 'moved_away' THEN k.why
                -- A rule has only held the job, which gave it another position.
                WHEN (p_now_state = 'available') IS NOT FALSE
                     AND EXISTS (SELECT FROM awa.rule_jobs h
                                  WHERE h.job_id = p_id AND h.held_from @> p_seq
                                    AND h.attempt = p_now_attempt) THEN NULL
                -- The job was left deferred and has entered its lane, out of which a rule held it.
                WHEN p_now_state = 'available' AND p_seq IS NULL AND k.why IS NULL
                     AND EXISTS (SELECT FROM awa.rule_jobs h
                                  WHERE h.job_id = p_id AND h.held_from <> '{}' AND h.at > p_at
                                    AND h.attempt = p_now_attempt) THEN NULL
                WHEN NOT EXISTS (SELECT FROM awa.earlier_places(p_operation, p_id, p_at, p_now_seq,
                                                                p_now_attempt, p_deferred_at) e
                                  WHERE awa.is_same_place(p_seq, p_attempt, p_at, e.seq,
                                                          p_now_attempt, e.deferred_at))
                     THEN 'changed_since' END
      FROM (SELECT awa.undo_skip_reason(p_queue, p_priority, p_seq, p_attempt, p_now_queue,
                                        p_now_priority, p_now_seq, p_now_attempt) AS why) k;
END;
