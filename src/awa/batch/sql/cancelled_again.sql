-- A bulk cancellation also decides about the matching jobs that are cancelled already. It doesn't
-- change them, but records them in awa.reselected_jobs, so that the undo of the first cancellation
-- skips them until the second is undone. Repeating the same search is no new decision.

-- Returns the given jobs that are cancelled, each with the job whose cancellation has caused that:
-- the job itself, or a workflow above it.
-- index: finished_jobs, workflow_steps and cancelled_children primary keys
-- bound: the given jobs, and the workflows above them
CREATE OR REPLACE FUNCTION awa.cancelled_with(p_ids bigint[])
RETURNS TABLE (job_id bigint, cancelled_at timestamptz, root_id bigint, root_at timestamptz)
LANGUAGE plpgsql STABLE AS $$
#variable_conflict use_column
BEGIN
    RETURN QUERY
    WITH RECURSIVE chain(job_id, cancelled_at, root_id, root_at, parent_step, depth) AS (
        SELECT job.job_id, job.finalized_at, job.job_id, job.finalized_at, job.parent_step, 0
          FROM (SELECT * FROM awa.finished_jobs WHERE job_id = ANY (p_ids) OFFSET 0) job
         WHERE job.state = 'cancelled'
        UNION ALL
        SELECT below.job_id, below.cancelled_at, workflow.*, below.depth + 1
          FROM chain below
         CROSS JOIN LATERAL (
               SELECT ended.job_id, ended.finalized_at, ended.parent_step
                 FROM awa.workflow_steps step
                 JOIN awa.cancelled_children child USING (workflow_id)
                 JOIN awa.finished_jobs ended ON ended.job_id = step.workflow_id
                WHERE step.id = below.parent_step AND child.job_id = below.root_id
                  AND child.finalized_at = below.root_at AND child.before IS NOT NULL
               OFFSET 0) workflow
         WHERE below.parent_step IS NOT NULL
    )
    SELECT DISTINCT ON (job_id) job_id, cancelled_at, root_id, root_at
      FROM chain ORDER BY job_id, depth DESC;
END $$;

-- Returns the given jobs that an undo could restart, and that only other searches have cancelled.
-- index: rule_jobs primary key, reselected_jobs_by_job; the indexes of the functions that it calls
-- bound: the given jobs, for each operation since their cancellation that can cancel jobs
-- params: the filter of a cancellation, as an operation stores it, and jobs that it selects
CREATE OR REPLACE FUNCTION awa.jobs_to_reselect(p_search jsonb, p_ids bigint[])
RETURNS SETOF bigint
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
BEGIN
    IF cardinality(p_ids) = 0 THEN RETURN; END IF;
    RETURN QUERY
    WITH jobs AS MATERIALIZED (
        SELECT * FROM awa.cancelled_with(p_ids)
    ), running AS MATERIALIZED (
        SELECT * FROM awa.in_last_attempt(p_ids)
    ), operations AS MATERIALIZED (
        SELECT operation, operation.op_kind = 'cancel' AND operation.filter = p_search AS is_same
          FROM awa.operations_since((SELECT min(root_at) FROM jobs)) operation
         WHERE EXISTS (SELECT FROM jobs)
           AND (awa.kind_is(operation.op_kind, 'cancels') OR operation.undo_of IS NOT NULL)
    ), items AS MATERIALIZED (
        SELECT item.job_id, item.processed_at, other.is_same
          FROM operations other,
               awa.items_among(other.operation, ARRAY(SELECT DISTINCT root_id FROM jobs)) item
         WHERE item.state = 'processed' AND item.lane_id IS NULL
           AND item.before ->> 'state' NOT IN ('failed', 'cancelled', 'running')
    ), decisions(job_id, is_same) AS (
        -- An item is written after its job's row, so an older item belongs to an earlier ending.
        -- A full join prevents a nested loop.
        SELECT job.job_id, item.is_same
          FROM jobs job FULL JOIN items item ON item.job_id = job.root_id
         WHERE coalesce(item.processed_at >= job.root_at, false)
        UNION ALL
        -- A rule, until its changes become an operation.
        SELECT job.job_id, rule.filter = p_search
          FROM awa.rules rule, jobs job,
               LATERAL (SELECT * FROM awa.rule_jobs entry
                         WHERE entry.rule_id = rule.id AND entry.job_id = job.root_id
                        OFFSET 0) ruled
         WHERE rule.action = 'cancel' AND rule.closed_at IS NULL AND ruled.outcome = 'changed'
        UNION ALL
        -- A job in its last attempt, or one that was cancelled after it and has a pending item.
        SELECT last.job_id, other.filter = p_search
          FROM awa.last_attempts last
          JOIN awa.batch_operations other ON other.id = last.operation_id
         WHERE last.job_id = ANY (p_ids)
           AND (last.lane_seq IN (SELECT lane_seq FROM running)
                OR other.finalized_at IS NULL AND last.job_id IN (SELECT job_id FROM jobs))
        UNION ALL
        -- An earlier run of this search has recorded the job.
        SELECT job.job_id, true
          FROM (SELECT job_id, cancelled_at FROM jobs
                UNION ALL SELECT job_id, decided_at FROM running) job,
               LATERAL (SELECT * FROM awa.reselected_jobs WHERE job_id = job.job_id OFFSET 0) again
         WHERE again.is_in_force AND again.at > job.cancelled_at
           AND p_search = (SELECT other.filter FROM awa.batch_operations other
                          WHERE other.id = again.operation_id)
    )
    SELECT job_id FROM decisions GROUP BY job_id HAVING NOT bool_or(is_same);
END $$;

-- Records the result of awa.jobs_to_reselect for a locked cancellation, and counts it.
-- index: the indexes of awa.jobs_to_reselect
-- bound: as awa.jobs_to_reselect
CREATE OR REPLACE FUNCTION awa.reselect_jobs(p_operation uuid, p_ids bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    added bigint;
BEGIN
    INSERT INTO awa.reselected_jobs (job_id, operation_id, last_step)
    SELECT job.id, own.id, own.id
      FROM awa.batch_operations own, awa.jobs_to_reselect(own.filter, p_ids) job(id)
     WHERE own.id = p_operation
    ON CONFLICT DO NOTHING;
    GET DIAGNOSTICS added = ROW_COUNT;
    UPDATE awa.batch_operations own SET reselected = own.reselected + added
     WHERE own.id = p_operation AND added > 0;
END $$;

-- Returns from when on an undo can restart jobs that other searches have cancelled, or null.
-- index: batch_operations (submitted_at, id), rules_except_holds
-- bound: the operations up to the oldest such one, and the rules other than holds
CREATE OR REPLACE FUNCTION awa.others_cancel_since(p_search jsonb) RETURNS timestamptz
LANGUAGE sql STABLE SET enable_sort = off SET enable_seqscan = off
    RETURN least((SELECT least(other.started_at, other.submitted_at)
                    FROM awa.batch_operations other
                   WHERE other.processed > 0
                     AND (awa.kind_is(other.op_kind, 'cancels') OR other.undo_of IS NOT NULL)
                     AND (other.op_kind <> 'cancel' OR other.filter <> p_search)
                   ORDER BY other.submitted_at LIMIT 1),
                 (SELECT min(rule.created_at) FROM (
                      SELECT created_at FROM awa.rules
                       WHERE action = 'cancel' AND closed_at IS NULL OFFSET 0) rule));

-- Returns the latest operation that has selected a cancelled job too, and isn't undone, or null.
-- After the undo of its undo, that is the operation to undo next.
-- index: reselected_jobs_by_job
CREATE OR REPLACE FUNCTION awa.reselected_by(p_id bigint) RETURNS uuid
LANGUAGE sql STABLE
    RETURN (SELECT again.last_step FROM awa.reselected_jobs again
             WHERE again.job_id = p_id AND again.is_in_force ORDER BY again.at DESC LIMIT 1);

-- Returns awa.reselected_by as the sentence of a skipped item, or null.
CREATE OR REPLACE FUNCTION awa.who_reselected(p_id bigint) RETURNS text
LANGUAGE sql STABLE
    RETURN 'operation ' || awa.reselected_by(p_id)::text || ' has cancelled it too';
