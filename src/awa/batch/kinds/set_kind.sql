-- name: set_kind
-- Changes the kind of the selected jobs.
-- moves: available | scheduled | retryable | failed | cancelled -> the same
-- params: id (operation), to_kind
SELECT r.*
  FROM jobs_to_change s
 CROSS JOIN LATERAL awa.rename_jobs(s.ids, s.lanes, s.seqs, s.slots, %(to_kind)s::text) r
UNION ALL
SELECT r.*
  FROM chunk, awa.running_rows(chunk.rest, ARRAY(SELECT id FROM skipped_jobs)) j,
       awa.skip_running(%(id)s, j.job_id, j.kind = %(to_kind)s::text) r


-- name: unchanged_set_kind
-- Selects jobs that already have this kind. Their items become noop.
-- params: to_kind
j.kind = %(to_kind)s::text


-- name: renamed_kinds
-- Returns the old kinds of the matching jobs, the number of unique keys that can't follow, the
-- kinds that workers know, and the rules and schedules that name an old kind.
-- index: the indexes of {jobs} and awa.keys_of_job
-- bound: the matching jobs, the workers, the active rules and the schedules
-- params: to_kind, and the parameters of the filter
WITH old AS MATERIALIZED (
    SELECT j.kind, count(*) FILTER (WHERE (
               SELECT x.unique_key IS NOT NULL AND awa.changed_recipe(
                          x.unique_key, j.kind, %(to_kind)s::text, j.args, j.args) IS NULL
                 FROM awa.keys_of_job(j.id, j.lane_id, j.lane_seq, j.slot) x)) AS kept_keys
      FROM {jobs} j WHERE j.kind <> %(to_kind)s::text AND {filter} GROUP BY j.kind
), django_tasks AS (
    -- Workers find these by their path, and may be able to import others.
    SELECT d.kind FROM awa.task_declarations d
     WHERE d.version IN (SELECT r.task_version FROM awa.runtimes r
                          WHERE r.state = 'alive' AND 'worker' = ANY (r.roles))
       AND strpos(d.keys ->> 'parameters', '"django":') > 0
)
SELECT ARRAY(SELECT o.kind FROM old o ORDER BY 1) AS kinds,
       (SELECT sum(o.kept_keys)::bigint FROM old o) AS kept_keys,
       ARRAY(SELECT DISTINCT unnest(r.kinds) FROM awa.runtimes r WHERE r.state = 'alive'
             UNION SELECT t.kind FROM django_tasks t) AS known,
       EXISTS (SELECT FROM django_tasks) AS has_django,
       ARRAY(SELECT r.id::text FROM awa.active_rules r
              WHERE r.guards_up_to IS NULL AND EXISTS (
                    SELECT FROM old o
                     WHERE r.filter ->> 'kind' = o.kind
                        OR r.filter -> 'kinds' ? o.kind
                           AND NOT r.filter -> 'kinds' ? %(to_kind)s::text
                        OR starts_with(o.kind, r.filter ->> 'kind_prefix')
                           AND NOT starts_with(%(to_kind)s::text, r.filter ->> 'kind_prefix'))
              ORDER BY r.created_at) AS rules,
       ARRAY(SELECT c.name FROM awa.cron_jobs c
              WHERE c.app <> '' AND c.retired_at IS NULL
                AND c.options ->> 'kind' IN (SELECT o.kind FROM old o) ORDER BY 1) AS declared,
       (SELECT coalesce(jsonb_object_agg(k.kind, k.schedules), jsonb_build_object())
          FROM (SELECT o.kind, count(*) AS schedules
                  FROM awa.cron_jobs c JOIN old o ON o.kind = c.options ->> 'kind'
                 WHERE c.app = '' GROUP BY 1) k) AS created
