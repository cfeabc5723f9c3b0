-- Undoes the retry of a workflow for its descendants, whose old values are in awa.revived_children.
-- This can't be left to the leader, because the undo has to refuse the workflow if one of them has
-- started.

-- Undoes the retry of the children of locked workflows, before the workflows' own retry is undone.
-- Returns the workflows for which it is too late.
-- index: the indexes of awa.with_journal and awa.take_back_children; finished_jobs primary key
-- bound: the given rows
-- params: the ids and old values of awa.restore_jobs
CREATE OR REPLACE FUNCTION awa.take_back_retries(p_ids bigint[], p_befores jsonb[]) RETURNS bigint[]
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    workflows bigint[] := awa.with_journal(p_ids);
BEGIN
    IF workflows = '{}' THEN RETURN workflows; END IF;
    -- Keep the workflows that had ended before the operation, and haven't ended again.
    workflows := ARRAY(
        SELECT given.id FROM unnest(p_ids, p_befores) given(id, before)
         WHERE given.before ? 'finalized_at'
        INTERSECT SELECT unnest(workflows)
        EXCEPT SELECT finished.job_id FROM awa.finished_jobs finished
                WHERE finished.job_id = ANY (workflows));
    IF workflows = '{}' THEN RETURN workflows; END IF;
    RETURN awa.take_back_children(workflows);
END $$;

-- Puts the children that were retried with these locked workflows back into their final states.
-- Returns the workflows for which it is too late, because a descendant has started or was changed.
-- moves: available | scheduled | retryable | waiting_external -> failed | cancelled
-- index: the primary keys of revived_children and deferred_jobs; workflow_chores (workflow_id,
--        step_id); the indexes of awa.lock_waiting_set and awa.restore_jobs
-- bound: the revived descendants
CREATE OR REPLACE FUNCTION awa.take_back_children(p_workflows bigint[]) RETURNS bigint[]
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    family record;
    locked record;
    started bigint[];
    direct record;
BEGIN
    -- This waits for the leader, so that the next statement sees all that it has revived.
    PERFORM FROM awa.workflow_chores chore WHERE chore.workflow_id = ANY (p_workflows)
       AND chore.action = 'retry' ORDER BY chore.id FOR UPDATE;
    WITH RECURSIVE revived AS (
        SELECT revival.workflow_id AS root, revival.* FROM awa.revived_children revival
         WHERE revival.workflow_id = ANY (p_workflows)
        UNION ALL
        SELECT parent.root, revival.* FROM revived parent CROSS JOIN LATERAL (
            SELECT revival.* FROM awa.revived_children revival
             WHERE revival.workflow_id = parent.job_id OFFSET 0) revival
    )
    SELECT array_agg(revived.root) AS roots, array_agg(revived.job_id) AS ids,
           array_agg(revived.attempt) AS attempts, array_agg(revived.revived_at) AS times
      INTO family FROM revived;
    SELECT * INTO locked FROM awa.lock_waiting_set(coalesce(family.ids, '{}'));
    started := ARRAY(
        SELECT DISTINCT child.root
          FROM unnest(family.roots, family.ids, family.attempts, family.times)
               child(root, id, attempt, revived_at)
         WHERE child.id IN (SELECT unnest(locked.rest))
            OR child.attempt <> (SELECT job.attempt FROM awa.find_job(child.id) job)
            OR EXISTS (SELECT FROM awa.workflow_steps step
                        WHERE step.workflow_id = child.id AND step.recorded_at > child.revived_at
                       OFFSET 0));
    p_workflows := ARRAY(SELECT unnest(p_workflows) EXCEPT SELECT unnest(started));
    DELETE FROM awa.workflow_chores chore WHERE chore.workflow_id = ANY (p_workflows)
       AND chore.action = 'retry';
    -- Restore only the direct children. awa.restore_jobs takes their children back in turn.
    WITH deleted AS (
        DELETE FROM awa.revived_children revival WHERE revival.workflow_id = ANY (p_workflows)
        RETURNING revival.job_id, revival.before
    )
    SELECT array_agg(waiting.id) AS ids, array_agg(waiting.lane_id) AS lanes,
           array_agg(waiting.lane_seq) AS seqs, array_agg(waiting.slot) AS slots,
           array_agg(deleted.before) AS befores INTO direct
      FROM deleted FULL JOIN unnest(locked.ids, locked.lanes, locked.seqs, locked.slots)
           waiting(id, lane_id, lane_seq, slot) ON waiting.id = deleted.job_id
     WHERE (deleted.job_id = waiting.id) IS TRUE;
    IF direct.ids IS NOT NULL THEN
        PERFORM awa.restore_jobs(direct.ids, direct.lanes, direct.seqs, direct.slots,
                                 direct.befores);
    END IF;
    RETURN started;
END $$;
