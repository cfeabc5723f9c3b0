-- name: held_jobs
-- Counts the waiting jobs that the hold of an operation covers, whether parked or in their lanes.
-- index: the indexes of {jobs}; rules and batch_operation_blocks primary keys
-- bound: the backlog and the items; the caller sets a statement timeout
-- params: id (operation), and the parameters of its filter without the states
-- A hold on scheduled or retryable jobs keeps them when they become due.
WITH hold AS MATERIALIZED (
    SELECT rule.guards_up_to, rule.created_at, rule.job_ids + '{{}}' AS ids,
           ARRAY(SELECT jsonb_array_elements_text(coalesce(
                     rule.filter -> 'states', '["available", "scheduled", "retryable"]'))) AS states
      FROM awa.active_rules rule WHERE rule.id = %(id)s
), settled AS MATERIALIZED (
    SELECT range_agg(int8range(item.job_id, item.job_id + 1)) AS ids
      FROM awa.batch_operation_items item
     WHERE item.operation_id = %(id)s AND item.state <> 'pending'
)
SELECT count(*) AS jobs
  FROM {jobs} j
 WHERE {filter} AND j.id <= (SELECT guards_up_to FROM hold)
   AND (j.id <@ (SELECT ids FROM hold)) IS NOT FALSE
   AND (j.state = ANY ((SELECT states FROM hold)::text[])
        OR j.state = 'available' AND j.run_at > (SELECT created_at FROM hold)
           AND CASE WHEN j.attempt > 0 THEN 'retryable' ELSE 'scheduled' END
               = ANY ((SELECT states FROM hold)::text[]))
   AND (j.id <@ (SELECT ids FROM settled)) IS NOT TRUE


-- name: store_released
-- Stores how many jobs the stop of an operation releases.
-- params: id, detail
UPDATE awa.batch_operations SET remaining_detail = %(detail)s WHERE id = %(id)s


-- name: stalled_holds
-- Returns the operations that have held jobs for a time without taking a step, the longest first.
-- index: the partial index of rules, batch_operations primary key
-- bound: the active rules
-- params: idle_s
SELECT o.id, o.op_kind, o.state, extract(epoch FROM now() - idle.since)::float8 AS idle_s
  FROM awa.active_rules hold
  JOIN awa.batch_operations o USING (id)
 CROSS JOIN LATERAL (SELECT greatest(o.updated_at, hold.begins_at)) idle(since)
 WHERE idle.since <= now() - make_interval(secs => %(idle_s)s)
 ORDER BY idle.since
