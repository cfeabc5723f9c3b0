-- Returns the changes of awa.change_jobs, with `skip` for the workflows that must stay as they are.
-- index: those of awa.with_journal, awa.compensated and awa.take_back_children
-- bound: the given rows
-- params: the jobs that have ended; the ids and changes of awa.change_jobs
-- Only an undo gives a waiting job a finalized_at.
CREATE OR REPLACE FUNCTION awa.guard_workflows(p_ended bigint[], p_ids bigint[], p_changes jsonb[])
RETURNS jsonb[]
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
DECLARE
    workflows bigint[];
    chosen record;
    compensated bigint[];
    started bigint[];
BEGIN
    IF p_ended IS NULL
       AND NOT EXISTS (SELECT FROM unnest(p_changes) c WHERE c ? 'finalized_at') THEN
        RETURN p_changes;
    END IF;
    workflows := awa.with_journal(p_ids);
    IF workflows = '{}' THEN RETURN p_changes; END IF;
    SELECT array_agg(u.id) FILTER (WHERE u.has_ended AND NOT u.ends) AS revived,
           array_agg(u.id) FILTER (WHERE NOT u.has_ended AND u.changes ? 'finalized_at') AS undone
      INTO chosen
      FROM (SELECT k.id, c.changes, k.id IN (SELECT unnest(p_ended)) AS has_ended,
                   c.changes ->> 'state' IN ('failed', 'cancelled') AS ends
              FROM unnest(p_ids, p_changes) k(id, changes),
                   coalesce(k.changes, p_changes[1]) c(changes)
             WHERE k.id IN (SELECT unnest(workflows)) AND NOT c.changes ? 'skip') u;
    compensated := awa.compensated(chosen.revived);
    IF chosen.undone IS NOT NULL THEN started := awa.take_back_children(chosen.undone); END IF;
    RETURN ARRAY(
        SELECT CASE WHEN u.id IN (SELECT unnest(compensated))
                         THEN '{"skip": "workflow_compensated"}'
                    WHEN u.id IN (SELECT unnest(started)) THEN '{"skip": "children_started"}'
                    ELSE coalesce(u.changes, p_changes[1]) END
          FROM unnest(p_ids, p_changes) WITH ORDINALITY u(id, changes, no) ORDER BY u.no);
END $$;

-- Ends the children again that the retry of these locked workflows has revived. Returns the
-- workflows for which it is too late, because a revived descendant has started or was changed.
-- moves: available | scheduled | retryable | waiting_external -> failed | cancelled
-- index: the primary keys of revived_children and deferred_jobs; workflow_chores (workflow_id,
--        step_id); those of awa.lock_waiting_set and awa.change_jobs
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
    SELECT * INTO locked FROM awa.lock_waiting_set(coalesce(family.ids, '{}'), NULL, NULL, NULL);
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
    WITH gone AS (
        DELETE FROM awa.revived_children r WHERE r.workflow_id = ANY (p_workflows)
        RETURNING r.job_id, r.before
    )
    SELECT array_agg(l.id) AS ids, array_agg(l.lane_id) AS lanes, array_agg(l.lane_seq) AS seqs,
           array_agg(l.slot) AS slots, array_agg(g.before) AS changes INTO direct
      FROM gone g FULL JOIN unnest(locked.ids, locked.lanes, locked.seqs, locked.slots)
           l(id, lane_id, lane_seq, slot) ON l.id = g.job_id
     WHERE (g.job_id = l.id) IS TRUE;
    IF direct.ids IS NOT NULL THEN
        PERFORM awa.change_jobs(direct.ids, direct.lanes, direct.seqs, direct.slots,
                                direct.changes);
    END IF;
    RETURN started;
END $$;
