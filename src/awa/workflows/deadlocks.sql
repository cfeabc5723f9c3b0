-- name: parked_keys
-- Returns the next concurrency keys for which jobs wait, in order.
-- params: the parameters of awa.parked_keys
SELECT ARRAY(SELECT parked.key FROM awa.parked_keys(%(after)s::text, %(limit)s::int) parked
              ORDER BY parked.key)


-- name: key_holders
-- Returns the holders of the given keys that may be waiting for children, and the limit of the
-- first job that waits for each key. A key without such a holder has no row.
-- index: deferred_jobs (concurrency_key, priority, job_id) and primary key; finished_jobs primary
--        key; the indexes of awa.key_holders
-- bound: the permits of the given keys
-- params: keys
SELECT given.key, held.holders,
       CASE WHEN awa.first_in_line(given.key) IS NULL THEN head.concurrency_limit ELSE 1 END
           AS permits
  FROM unnest(%(keys)b::text[]) given(key)
 CROSS JOIN LATERAL (
       SELECT array_agg(holder.job_id) AS holders FROM awa.key_holders(given.key) holder
        WHERE EXISTS (SELECT FROM awa.deferred_jobs workflow
                       WHERE workflow.job_id = holder.job_id OFFSET 0)
           OR EXISTS (SELECT FROM awa.finished_jobs workflow
                       WHERE workflow.job_id = holder.job_id OFFSET 0)) held
 CROSS JOIN awa.first_parked(given.key) head
 WHERE held.holders IS NOT NULL


-- name: awaited_children
-- Returns the open steps of the given workflows that only their children can wake, or that have
-- failed. A step has a row for its parked children of each key, and one without a key for its child
-- workflows that wait too. A step with neither has one row without job ids.
-- index: deferred_jobs and finished_jobs primary keys; the indexes of awa.open_steps
-- bound: children_max deferred children for each open step
-- params: ids, children_max; timer_s, within which a race or a timeout ends a wait by itself
WITH workflows AS MATERIALIZED (
    SELECT workflow.job_id, workflow.kind, false AS has_failed, wait.may_give_up
      FROM (SELECT deferred.* FROM awa.deferred_jobs deferred
             WHERE deferred.job_id = ANY (%(ids)b::bigint[]) OFFSET 0) workflow
     CROSS JOIN LATERAL (SELECT workflow.metadata -> '_awa_awaits' ?| '{race,may_give_up}')
           wait(may_give_up)
     WHERE workflow.state = 'scheduled' AND workflow.metadata -> '_awa_awaits' ? 'steps'
       AND NOT (wait.may_give_up
                AND workflow.run_at < workflow.deferred_at + make_interval(secs => %(timer_s)s))
    UNION ALL
    SELECT workflow.job_id, workflow.kind, true, false FROM awa.finished_jobs workflow
     WHERE workflow.job_id = ANY (%(ids)b::bigint[]) AND nullif(workflow.state, 'failed') IS NULL
)
SELECT workflow.job_id AS workflow_id, workflow.kind, workflow.has_failed, workflow.may_give_up,
       step.step_id, children.key, children.permits, children.job_ids, children.child_kind
  FROM workflows workflow
 CROSS JOIN LATERAL awa.open_steps(ARRAY[workflow.job_id]) step
  LEFT JOIN LATERAL (
       SELECT child.key, min(child.concurrency_limit) AS permits, min(child.kind) AS child_kind,
              array_agg(child.job_id ORDER BY child.job_id) AS job_ids
         FROM (SELECT deferred.* FROM unnest(step.children) id_range CROSS JOIN LATERAL (
                      SELECT d.job_id, d.kind, d.concurrency_limit, d.metadata,
                             CASE WHEN d.state = 'available' AND d.held_by IS NULL
                                  THEN d.concurrency_key END AS key
                        FROM awa.deferred_jobs d
                       WHERE d.job_id >= lower(id_range) AND d.job_id < upper(id_range)
                       ORDER BY d.job_id LIMIT %(children_max)s) deferred
                LIMIT %(children_max)s) child
        WHERE child.key IS NOT NULL OR child.metadata -> '_awa_awaits' ? 'steps'
        GROUP BY child.key) children ON true
