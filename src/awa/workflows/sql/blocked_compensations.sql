-- Delays the awa.on_cancel jobs of a cancelled workflow until all of its work has stopped.

-- Returns whether an ended workflow still has work in progress: descendants that are being
-- cancelled, or a running step of the workflow or a descendant.
-- index: workflow_chores (workflow_id, step_id); workflow_steps (workflow_id, key); runtimes
--        primary key; the indexes of awa.descendants
-- bound: the entries of the workflow and its descendants
CREATE OR REPLACE FUNCTION awa.is_winding_down(p_workflow bigint) RETURNS boolean
LANGUAGE sql STABLE AS $$
    SELECT EXISTS (
        SELECT FROM unnest(awa.descendants(p_workflow)
                           + int8multirange(int8range(p_workflow, p_workflow + 1))) id_range
         CROSS JOIN LATERAL (
               SELECT FROM awa.workflow_chores chore
                WHERE chore.workflow_id >= lower(id_range) AND chore.workflow_id < upper(id_range)
                  AND chore.action IN ('cancel', 'abandon', 'outlast')
               UNION ALL
               SELECT FROM awa.workflow_steps step
                WHERE step.workflow_id >= lower(id_range) AND step.workflow_id < upper(id_range)
                  -- Only in these entries is the value a worker's id.
                  AND CASE WHEN step.type = 'handled' AND step.function = 'awa.step' THEN
                      (SELECT worker.state = 'alive' FROM awa.runtimes worker
                        WHERE worker.id = (step.value #>> '{}')::uuid) END
               OFFSET 0) activity);
$$;

-- Postpones the compensation of workflows that still have work in progress, so that a refund can't
-- run before its charge. Returns the chores that can run now. The caller locks the chores.
-- index: workflow_chores primary key; the indexes of awa.is_winding_down
-- bound: the entries of these workflows and their descendants
CREATE OR REPLACE FUNCTION awa.postpone_blocked_compensations(p_chores bigint[]) RETURNS bigint[]
LANGUAGE sql VOLATILE AS $$
    WITH postponed AS (
        UPDATE awa.workflow_chores chore
           -- The pause grows with the age of the chore.
           SET due_at = clock_timestamp()
                        + least(interval '0.1 s' + (now() - chore.added_at) / 10, '2 s')
         WHERE chore.id = ANY (p_chores) AND awa.is_winding_down(chore.workflow_id)
        RETURNING chore.id
    )
    SELECT ARRAY(SELECT unnest(p_chores) EXCEPT SELECT postponed.id FROM postponed);
$$;
