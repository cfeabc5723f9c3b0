-- name: remains_begin
-- Returns what the last phase of an erasure has to look for, and the first job id that isn't used.
-- params: id, values_max
SELECT v.all_values[:%(values_max)s::int + 1] AS searched,
       EXISTS (SELECT FROM awa.erased_tasks t WHERE t.operation_id = %(id)s) AS has_tasks,
       EXISTS (SELECT FROM awa.batch_operations o WHERE o.op_kind = 'rerun') AS has_reruns,
       (SELECT p.last_value + 1 FROM awa.job_positions p) AS below_id
  FROM awa.erasure_values(%(id)s) v(all_values)


-- name: remains_copies
-- Returns the copies that remain of the next erased jobs, and the id after which the next page
-- begins, which is null at the end.
-- index: batch_operation_blocks primary key; the indexes of awa.remaining_copies
-- bound: the bound of awa.remaining_copies for `rows` jobs
-- params: id, after (job id), rows
SELECT awa.remaining_copies(array_agg(i.job_id) FILTER (WHERE i.state = 'processed'),
                            %(id)s) AS ids,
       CASE WHEN count(*) = %(rows)s THEN max(i.job_id) END AS after
  FROM awa.items_after(%(id)s, %(after)s, %(rows)s) i


-- name: remains_progress
-- Stores how far the last phase of an erasure has come.
-- params: id, progress
UPDATE awa.batch_operations
   SET cursor = cursor || jsonb_build_object('remains', %(progress)s::jsonb),
       updated_at = clock_timestamp()
 WHERE id = %(id)s


-- name: remains_end
-- Stores the report of an erasure, and forgets its tasks.
-- params: id, remains (null: it selects by no value, and no copy remains)
WITH forgotten AS (DELETE FROM awa.erased_tasks WHERE operation_id = %(id)s)
UPDATE awa.batch_operations SET remains = %(remains)s::jsonb, cursor = cursor - 'remains'
 WHERE id = %(id)s


-- name: erase_schedules
-- Removes the retired schedules whose jobs would match the filter, and such declarations that no
-- worker uses any more.
-- bound: the schedules and their declarations
-- params: id (the erasure), and the parameters of the filter
WITH matching AS MATERIALIZED (
    SELECT j.name, j.app, j.version, j.is_schedule
      FROM (SELECT s.*, NULL::bigint AS id, NULL::jsonb AS errors, NULL::text AS state,
                   s.options -> 'metadata' AS metadata, s.options ->> 'kind' AS kind,
                   coalesce(s.options ->> 'queue', 'default') AS queue,
                   ARRAY(SELECT t #>> '{{}}' FROM jsonb_path_query(
                             s.options, '$.tags[*] ? (@.type() == "string")') t) AS tags
              FROM (SELECT name, app, version, args, options, true AS is_schedule
                      FROM awa.cron_jobs WHERE retired_at IS NOT NULL
                    UNION ALL
                    SELECT d.name, d.app, d.version, d.args, d.options, false
                      FROM awa.cron_declarations d
                     WHERE (d.name, d.app, d.version) NOT IN (
                           SELECT * FROM awa.live_schedules()
                           UNION ALL SELECT name, app, version FROM awa.cron_jobs)) s) j
     WHERE {filter}
), outdated AS (
    DELETE FROM awa.cron_declarations d USING matching m
     WHERE (d.name, d.app, d.version) = (m.name, m.app, m.version) AND NOT m.is_schedule
)
SELECT awa.remove_schedule(m.name, o.submitted_by, 'erased by the operation ' || o.id)
  FROM matching m, awa.batch_operations o WHERE m.is_schedule AND o.id = %(id)s
