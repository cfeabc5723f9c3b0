-- The later decision wins. An operation may reach a job long after it was requested. If somebody
-- has decided otherwise meanwhile, the operation is *overruled* for that job, and skips it:
--
--   operation                  later decision              reason of the skip
--   retry, retry_from_dlq      a cancellation              cancelled_since
--   move_queue, set_priority   another queue or priority   moved_away, which the item records as `moved`
--   an undo that restarts      a second cancellation       cancelled_again
--
-- Another operation counts from its request, and not from the chunk that changed the job. So
-- requests in a row keep their meaning, although the first is still running during the second.
-- An undo needs no more than its row, because it only restores jobs that haven't changed.

-- Returns the time at which an operation took its position among other decisions.
-- index: batch_operation_events (operation_id, id)
-- In a fleet, submitted_at may be from the clock of another database, unlike the first event. The
-- record of a rule has no such event. batch/direct.py can start an operation before not_before.
CREATE OR REPLACE FUNCTION awa.requested_at(p_operation awa.batch_operations) RETURNS timestamptz
LANGUAGE plpgsql STABLE AS $$
DECLARE
    submitted_at constant timestamptz := coalesce(
        (SELECT CASE event.to_state WHEN 'pending' THEN event.at END
           FROM awa.batch_operation_events event
          WHERE event.operation_id = p_operation.id ORDER BY event.id LIMIT 1),
        p_operation.submitted_at);
BEGIN
    IF p_operation.not_before IS NULL THEN
        RETURN submitted_at;
    END IF;
    RETURN greatest(submitted_at, least(p_operation.not_before, p_operation.started_at));
END $$;

-- Returns the operations that may have changed jobs since a time.
-- index: batch_operations_begun, batch_operations (finalized_at)
CREATE OR REPLACE FUNCTION awa.operations_since(p_since timestamptz)
RETURNS SETOF awa.batch_operations
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    SELECT * FROM awa.batch_operations WHERE state IN ('running', 'paused', 'cancelling')
    UNION ALL
    SELECT * FROM awa.batch_operations WHERE finalized_at > p_since;
END $$;

-- Returns the items that an operation has for these jobs.
-- index: batch_operation_blocks primary key
-- bound: the given jobs or the operation's items, whichever are fewer
CREATE OR REPLACE FUNCTION awa.items_among(p_operation awa.batch_operations, p_ids bigint[])
RETURNS SETOF awa.batch_operation_items
LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF p_operation.total_matched < cardinality(p_ids) THEN
        RETURN QUERY SELECT * FROM awa.batch_operation_items item
                      WHERE item.operation_id = p_operation.id
                        AND (item.job_id IN (SELECT unnest(p_ids))) IS TRUE;
    ELSE
        RETURN QUERY SELECT * FROM awa.items_of(p_operation.id, p_ids);
    END IF;
END $$;

-- Returns the given jobs that are cancelled because of a decision after p_since.
-- index: finished_jobs, workflow_steps and cancelled_children primary keys; the indexes of
--        awa.items_among
-- bound: the given jobs, for each operation since then that can cancel jobs
CREATE OR REPLACE FUNCTION awa.cancelled_since(p_ids bigint[], p_since timestamptz)
RETURNS SETOF bigint
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    WITH cancelled_jobs AS MATERIALIZED (
        SELECT job.job_id, job.finalized_at
          FROM (SELECT * FROM awa.finished_jobs WHERE job_id = ANY (p_ids) OFFSET 0) job
         WHERE job.state = 'cancelled'
           -- An expiry is nobody's decision.
           AND job.errors -> -1 ->> 'kind' IS DISTINCT FROM 'Expired'
           -- A child that was cancelled with its workflow can only return with it.
           AND (job.parent_step IS NULL OR NOT EXISTS (
                SELECT FROM awa.workflow_steps step JOIN awa.cancelled_children child
                       USING (workflow_id)
                 WHERE step.id = job.parent_step AND child.job_id = job.job_id
                   AND child.finalized_at = job.finalized_at OFFSET 0))
    ), cancelling_operations AS MATERIALIZED (
        -- A paused operation loses its position, so resuming it is a new decision.
        SELECT operation,
               greatest(awa.requested_at(operation),
                        (SELECT max(event.at) FROM awa.batch_operation_events event
                          WHERE event.operation_id = operation.id AND event.from_state = 'paused'
                            AND event.to_state IN ('pending', 'scanning', 'running'))) AS decided_at
          FROM awa.operations_since(p_since) operation
         WHERE (awa.kind_is(operation.op_kind, 'cancels') OR operation.undo_of IS NOT NULL)
           -- The undo of a later retry only withdraws that decision.
           AND NOT EXISTS (SELECT FROM awa.batch_operations undone
                            WHERE undone.id = operation.undo_of
                              AND awa.kind_is(undone.op_kind, 'revives')
                              AND awa.requested_at(undone) > p_since)
           -- The record of a rule has had no scan. A rule decides for each job on its own.
           AND operation.scan_bound IS NOT NULL
    ), endings AS (
        SELECT job_id, finalized_at AS ended_at, finalized_at AS decided_at, false AS is_item
          FROM cancelled_jobs
        UNION ALL
        -- An item without a lane has ended its job. It is written after the job's row.
        SELECT item.job_id, item.processed_at, other.decided_at, true
          FROM cancelling_operations other,
               awa.items_among(other.operation, ARRAY(SELECT job_id FROM cancelled_jobs)) item
         WHERE item.state = 'processed' AND item.lane_id IS NULL AND item.before ? 'state'
    )
    SELECT latest.job_id
      FROM (SELECT DISTINCT ON (job_id) * FROM endings
             ORDER BY job_id, ended_at DESC, is_item DESC) latest
     WHERE least(latest.ended_at, latest.decided_at) > p_since;
END $$;

-- Returns a row if the undo of an item would restart a job that was cancelled again since. An undo
-- and its preview both use it. It is inlined.
-- index: the indexes of awa.repeated_cancellations
-- params: the job; `before`, the lane and the time of its item
CREATE OR REPLACE FUNCTION awa.cancelled_again_since(p_id bigint, p_before jsonb, p_lane int,
                                                     p_at timestamptz) RETURNS SETOF bigint
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT again.job_id FROM awa.repeated_cancellations() again
     WHERE again.job_id = p_id AND again.at > p_at
       -- An item without a lane has ended its job, unless the job had ended before.
       AND p_lane IS NULL AND p_before ->> 'state' NOT IN ('failed', 'cancelled', 'running')
    OFFSET 0;  -- a join would read all repeated cancellations for each item
END;

-- Returns the failed workflows among the given jobs whose retry would restart a descendant that
-- was cancelled after p_since.
-- index: finished_jobs_failed_children; the indexes of awa.with_journal and awa.open_steps
-- bound: the failed and cancelled descendants that a retry would revive
CREATE OR REPLACE FUNCTION awa.with_descendant_cancelled_since(p_ids bigint[], p_since timestamptz)
RETURNS SETOF bigint
LANGUAGE plpgsql STABLE AS $$
DECLARE
    workflows constant bigint[] := awa.with_journal(p_ids);
BEGIN
    RETURN QUERY
    WITH RECURSIVE family(root_id, job_id, state) AS (
        SELECT job_id, job_id, state FROM awa.finished_jobs WHERE job_id = ANY (workflows)
        UNION ALL
        SELECT parent.root_id, child.job_id, child.state
          FROM family parent
         CROSS JOIN LATERAL awa.open_steps(ARRAY[parent.job_id]) step
         CROSS JOIN LATERAL (SELECT job_id, state FROM awa.finished_jobs
                              WHERE parent_step = step.step_id AND state <> 'completed'
                             OFFSET 0) child
         WHERE parent.state = 'failed'
    )
    SELECT root_id FROM family
     WHERE (job_id IN (SELECT awa.cancelled_since(
               ARRAY(SELECT job_id FROM family WHERE job_id <> root_id), p_since))) IS TRUE;
END $$;

-- Returns the queues and priorities that decisions after p_since have given to these jobs: a field
-- and its value in each row. A null value stands for whichever value the job has now.
-- index: job_changes and rule_jobs primary keys, job_changes (at); the indexes of awa.items_among
-- bound: the given jobs, for each later operation or rule that moves jobs
CREATE OR REPLACE FUNCTION awa.routes_set_since(p_ids bigint[], p_since timestamptz, p_own uuid)
RETURNS TABLE (job_id bigint, field text, value jsonb)
LANGUAGE plpgsql STABLE AS $$
DECLARE
    fields constant text[] := '{queue,priority}';
BEGIN
    RETURN QUERY
    WITH later_operations AS MATERIALIZED (
        SELECT operation, operation.spec, operation.undo_of
          FROM awa.operations_since(p_since) operation
         WHERE operation.id <> p_own AND awa.requested_at(operation) > p_since
    )
    -- An operation has also decided about the jobs that had its values already.
    SELECT item.job_id, key, later.spec -> key
      FROM later_operations later, awa.items_among(later.operation, p_ids) item, unnest(fields) key
     WHERE later.spec ?| fields AND later.spec ? key
       AND (item.state = 'processed' OR item.reason = 'noop')
    UNION ALL
    -- The undo of an older operation. The undo of a later one only withdraws that decision.
    SELECT item.job_id, key, NULL
      FROM later_operations later, awa.items_among(later.operation, p_ids) item, unnest(fields) key
     WHERE (SELECT awa.requested_at(undone) < p_since FROM awa.batch_operations undone
             WHERE undone.id = later.undo_of)
       AND item.state = 'processed' AND item.before ? key
    UNION ALL
    -- A rule, until its changes become an operation.
    SELECT ruled.job_id, key, rule.spec -> key
      FROM awa.rules rule, unnest(fields) key,
           LATERAL (SELECT * FROM awa.rule_jobs entry
                     WHERE entry.rule_id = rule.id AND entry.job_id = ANY (p_ids) OFFSET 0) ruled
     WHERE rule.action <> 'hold' AND rule.created_at > p_since
       AND rule.spec ?| fields AND rule.spec ? key
       AND ruled.outcome = 'changed'
    UNION ALL
    -- A call for a single job.
    SELECT single.job_id, key, NULL
      FROM (SELECT entry.job_id, entry.at, awa.fields_set_by(entry) AS set_fields
              FROM awa.job_changes entry WHERE entry.job_id = ANY (p_ids) OFFSET 0) single,
           unnest(fields) key
     WHERE key = ANY (single.set_fields)
       AND single.at > p_since AND (SELECT max(entry.at) FROM awa.job_changes entry) > p_since;
END $$;

-- Returns the given jobs in which a move would overwrite a value from a decision after p_since.
-- index: the indexes of awa.routes_set_since and awa.waiting_places
CREATE OR REPLACE FUNCTION awa.moved_since(p_ids bigint[], p_since timestamptz,
                                           p_move awa.batch_operations)
RETURNS SETOF bigint
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    WITH routes AS MATERIALIZED (
        SELECT * FROM awa.routes_set_since(p_ids, p_since, p_move.id) route
         WHERE p_move.spec ->> route.field IS NOT NULL
    ), current_values AS (
        SELECT job.id AS job_id, pair.field, pair.value
          FROM awa.waiting_places job,
               LATERAL (VALUES ('queue', to_jsonb(job.queue)),
                               ('priority', to_jsonb(job.priority))) pair(field, value)
         WHERE job.id = ANY (ARRAY(SELECT job_id FROM routes)) AND EXISTS (SELECT FROM routes)
    )
    SELECT DISTINCT job.job_id
      FROM current_values job
     WHERE job.value <> p_move.spec -> job.field
       -- A decision whose value the job no longer has was undone or replaced.
       AND ((job.job_id, job.field, job.value) IN (SELECT * FROM routes WHERE value IS NOT NULL)
            OR (job.job_id, job.field) IN (SELECT job_id, field FROM routes WHERE value IS NULL));
END $$;

-- Returns the given jobs for which an operation is overruled, with the reason of the skip.
-- index: batch_operations primary key; the indexes of the functions above
-- A continuation carries out the decision of its first operation.
CREATE OR REPLACE FUNCTION awa.overruled_jobs(p_operation uuid, p_ids bigint[])
RETURNS TABLE (job_id bigint, reason text)
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
    operation awa.batch_operations;
    first awa.batch_operations;
    since timestamptz;
BEGIN
    SELECT * INTO operation FROM awa.batch_operations WHERE id = p_operation;
    SELECT * INTO first FROM awa.batch_operations WHERE id = operation.first_operation;
    IF NOT FOUND THEN
        first := operation;
    END IF;
    IF awa.kind_is(operation.op_kind, 'revives') THEN
        since := coalesce(first.previewed_at, awa.requested_at(first));
        RETURN QUERY
        SELECT id, 'cancelled_since' FROM awa.cancelled_since(p_ids, since) id
        UNION
        SELECT id, 'cancelled_since' FROM awa.with_descendant_cancelled_since(p_ids, since) id;
    ELSIF awa.kind_is(operation.op_kind, 'only_moves') THEN
        RETURN QUERY
        SELECT id, 'moved_away' FROM awa.moved_since(p_ids, awa.requested_at(first), operation) id;
    ELSIF operation.op_kind = 'cancel' AND NOT operation.spec @> '{"running": true}' THEN
        -- Another cancellation already allows these jobs no further attempt.
        RETURN QUERY SELECT last.job_id, 'cancelled' FROM awa.in_last_attempt(p_ids) last
                      WHERE last.operation_id <> p_operation;
    ELSIF operation.undo_of IS NOT NULL THEN
        RETURN QUERY
        SELECT DISTINCT item.job_id, 'cancelled_again'
          FROM (SELECT DISTINCT again.job_id FROM awa.repeated_cancellations() again
                 WHERE again.job_id = ANY (p_ids)) repeated
         CROSS JOIN awa.item_of(operation.undo_of, repeated.job_id) item,
               awa.cancelled_again_since(item.job_id, item.before, item.lane_id, item.processed_at)
         WHERE (SELECT job.state FROM awa.finished_jobs job WHERE job.job_id = item.job_id)
               = 'cancelled';
    END IF;
END $$;
