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
    workflows := ARRAY(
        SELECT u.id FROM unnest(p_ids, p_befores) u(id, before) WHERE u.before ? 'finalized_at'
        INTERSECT SELECT unnest(workflows)
        EXCEPT SELECT f.job_id FROM awa.finished_jobs f WHERE f.job_id = ANY (workflows));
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
    PERFORM FROM awa.workflow_chores c WHERE c.workflow_id = ANY (p_workflows)
       AND c.action = 'retry' ORDER BY c.id FOR UPDATE;
    WITH RECURSIVE revived AS (
        SELECT r.workflow_id AS root, r.* FROM awa.revived_children r
         WHERE r.workflow_id = ANY (p_workflows)
        UNION ALL
        SELECT p.root, r.* FROM revived p CROSS JOIN LATERAL (
            SELECT x.* FROM awa.revived_children x WHERE x.workflow_id = p.job_id OFFSET 0) r
    )
    SELECT array_agg(r.root) AS roots, array_agg(r.job_id) AS ids,
           array_agg(r.attempt) AS attempts, array_agg(r.revived_at) AS times
      INTO family FROM revived r;
    SELECT * INTO locked FROM awa.lock_waiting_set(coalesce(family.ids, '{}'));
    started := ARRAY(
        SELECT DISTINCT u.root
          FROM unnest(family.roots, family.ids, family.attempts, family.times)
               u(root, id, attempt, revived_at)
         WHERE u.id IN (SELECT unnest(locked.rest))
            OR u.attempt <> (SELECT j.attempt FROM awa.find_job(u.id) j)
            OR EXISTS (SELECT FROM awa.workflow_steps s
                        WHERE s.workflow_id = u.id AND s.recorded_at > u.revived_at OFFSET 0));
    p_workflows := ARRAY(SELECT unnest(p_workflows) EXCEPT SELECT unnest(started));
    DELETE FROM awa.workflow_chores c WHERE c.workflow_id = ANY (p_workflows)
       AND c.action = 'retry';
    WITH deleted AS (
        DELETE FROM awa.revived_children r WHERE r.workflow_id = ANY (p_workflows)
        RETURNING r.job_id, r.before
    )
    SELECT array_agg(l.id) AS ids, array_agg(l.lane_id) AS lanes, array_agg(l.lane_seq) AS seqs,
           array_agg(l.slot) AS slots, array_agg(g.before) AS befores INTO direct
      FROM deleted g FULL JOIN unnest(locked.ids, locked.lanes, locked.seqs, locked.slots)
           l(id, lane_id, lane_seq, slot) ON l.id = g.job_id
     WHERE (g.job_id = l.id) IS TRUE;
    IF direct.ids IS NOT NULL THEN
        PERFORM awa.restore_jobs(direct.ids, direct.lanes, direct.seqs, direct.slots,
                                 direct.befores);
    END IF;
    RETURN started;
END $$;
