-- Returns whether an ended workflow still has work in progress: descendants that are being
-- cancelled, or a running step of the workflow or a descendant.
-- index: workflow_chores (workflow_id, step_id); workflow_steps (workflow_id, key); runtimes
--        primary key; the indexes of awa.descendants
-- bound: the entries of the workflow and its descendants
CREATE OR REPLACE FUNCTION awa.is_winding_down(p_workflow bigint) RETURNS boolean
LANGUAGE sql STABLE AS $$
    SELECT EXISTS (
        SELECT FROM unnest(awa.descendants(p_workflow)
                           + int8multirange(int8range(p_workflow, p_workflow + 1))) r
         CROSS JOIN LATERAL (SELECT FROM awa.workflow_chores x
                              WHERE x.workflow_id >= lower(r) AND x.workflow_id < upper(r)
                                AND x.action IN ('cancel', 'abandon', 'outlast')
                             UNION ALL
                             SELECT FROM awa.workflow_steps s
                              WHERE s.workflow_id >= lower(r) AND s.workflow_id < upper(r)
                                AND CASE WHEN s.type = 'handled' AND s.function = 'awa.step' THEN
                                    (SELECT x.state = 'alive' FROM awa.runtimes x
                                      WHERE x.id = (s.value #>> '{}')::uuid) END
                             OFFSET 0) o);
$$;

-- Postpones the compensation of workflows that still have work in progress, so that a refund can't
-- run before its charge. Returns the chores that can run now. The caller locks the chores.
-- index: workflow_chores primary key; the indexes of awa.is_winding_down
-- bound: the entries of these workflows and their descendants
CREATE OR REPLACE FUNCTION awa.postpone_blocked_compensations(p_chores bigint[]) RETURNS bigint[]
LANGUAGE sql VOLATILE AS $$
    WITH postponed AS (
        UPDATE awa.workflow_chores c
           SET due_at = clock_timestamp()
                        + least(interval '0.1 s' + (now() - c.added_at) / 10, '2 s')
         WHERE c.id = ANY (p_chores) AND awa.is_winding_down(c.workflow_id) RETURNING c.id
    )
    SELECT ARRAY(SELECT unnest(p_chores) EXCEPT SELECT p.id FROM postponed p);
$$;
