-- Postpones the compensations of workflows whose descendants are still being cancelled, or whose
-- steps or descendants still run, because a refund must not come before its charge. Returns the
-- other ones of these locked chores.
-- index: workflow_chores primary key and (workflow_id, step_id); workflow_steps (workflow_id, key);
--        runtimes primary key; those of awa.descendants
-- bound: the entries of these workflows and their descendants
CREATE OR REPLACE FUNCTION awa.unhindered_compensations(p_chores bigint[]) RETURNS bigint[]
LANGUAGE sql VOLATILE AS $$
    WITH hindered AS (
        SELECT c.id, max(o.due_at) AS due_at FROM awa.workflow_chores c
         CROSS JOIN LATERAL unnest(awa.descendants(c.workflow_id) + int8multirange(
                                       int8range(c.workflow_id, c.workflow_id + 1))) r
         CROSS JOIN LATERAL (SELECT x.due_at FROM awa.workflow_chores x
                              WHERE x.workflow_id >= lower(r) AND x.workflow_id < upper(r)
                                AND x.action = 'cancel'
                             UNION ALL
                             SELECT clock_timestamp() + least(
                                        interval '0.1 s' + (now() - c.added_at) / 10, '2 s')
                               FROM awa.workflow_steps s
                              WHERE s.workflow_id >= lower(r) AND s.workflow_id < upper(r)
                                AND CASE WHEN s.type = 'handled' AND s.function = 'awa.step' THEN
                                    (SELECT x.state = 'alive' FROM awa.runtimes x
                                      WHERE x.id = (s.value #>> '{}')::uuid) END
                             OFFSET 0) o
         WHERE c.id = ANY (p_chores) GROUP BY c.id
    ), postponed AS (
        UPDATE awa.workflow_chores c SET due_at = h.due_at + interval '1 microsecond'
          FROM hindered h WHERE c.id = h.id AND c.id = ANY (p_chores)
    )
    SELECT ARRAY(SELECT unnest(p_chores) EXCEPT SELECT h.id FROM hindered h);
$$;
