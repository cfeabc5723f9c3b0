-- name: approval_needed
-- Returns whether an operation waits for an approval, or would with these numbers of jobs.
-- params: id, jobs, descendants
SELECT o.approval ->> 'state' = 'requested' OR awa.approval_reason(
           o.op_kind, o.spec, o.undo_of,
           least(%(jobs)s::bigint, o.max_jobs) + %(descendants)s::bigint) IS NOT NULL AS needed
  FROM awa.batch_operations o WHERE o.id = %(id)s


-- name: confirm_jobs
-- Stores the matching jobs within a preview's bound as the confirmed jobs of a pending operation.
-- Returns their counts as batch/preview_counts does.
-- index: that of {jobs}
-- bound: reads {jobs}, and writes a row for each block of ids
-- params: operation; last_id and last_at (null: no bound); those of the filter and of the kind
WITH parts AS MATERIALIZED (
    SELECT (j.id > %(last_id)s::bigint OR {since} > %(last_at)s::timestamptz) IS TRUE AS is_later,
           j.id >> 12 AS block, j.queue, j.kind, j.state, count(*) AS jobs,
           count(*) FILTER (WHERE {unchanged}) AS noop,
           range_agg(int8range(j.id, j.id + 1)) AS ids
      FROM {jobs} j
     WHERE {filter}
     GROUP BY 1, 2, 3, 4, 5
), stored AS (
    INSERT INTO awa.confirmed_jobs (operation_id, block, ids)
    SELECT %(operation)s, p.block, range_agg(p.ids) FROM parts p WHERE NOT p.is_later GROUP BY 2
), noted AS (
    UPDATE awa.batch_operations o
       SET (confirmed, arrived_later) = (
           SELECT coalesce(sum(p.jobs) FILTER (WHERE NOT p.is_later), 0),
                  coalesce(sum(p.jobs) FILTER (WHERE p.is_later), 0) FROM parts p)
     WHERE o.id = %(operation)s
)
SELECT CASE WHEN grouping(p.queue) = 0 THEN 'queue' WHEN grouping(p.kind) = 0 THEN 'kind'
            WHEN grouping(p.state) = 0 THEN 'state' ELSE 'all' END AS dimension,
       coalesce(p.queue, p.kind, p.state, '') AS value, coalesce(sum(p.jobs), 0)::bigint AS jobs,
       coalesce(sum(p.noop), 0)::bigint AS noop
  FROM parts p
 WHERE NOT p.is_later
 GROUP BY GROUPING SETS ((), (p.queue), (p.kind), (p.state))
 ORDER BY dimension, jobs DESC, value


-- name: confirmed_scanned
-- Records how many jobs a scan has left out, and deletes the confirmed jobs, which are items now.
-- params: id, later
WITH deleted AS (
    DELETE FROM awa.confirmed_jobs c WHERE c.operation_id = %(id)s
)
UPDATE awa.batch_operations o SET arrived_later = greatest(o.arrived_later, %(later)s)
 WHERE o.id = %(id)s


-- name: descendants
-- Counts the descendants of the matching workflows that don't match themselves, but would be
-- cancelled or revived with them.
-- index: that of {jobs}; those of awa.descendants; finished_jobs primary key
-- bound: the matching jobs, the backlog, and the descendants
-- params: operation (null, or only its confirmed jobs count), cancels, revives, and those of the
--         filter
WITH found AS MATERIALIZED (
    SELECT j.id FROM {jobs} j
     WHERE {filter} AND (%(operation)s::uuid IS NULL OR j.id <@ (
           SELECT c.ids FROM awa.confirmed_jobs c
            WHERE c.operation_id = %(operation)s AND c.block = j.id >> 12))
), family AS MATERIALIZED (
    SELECT range_agg(awa.descendants(w.id))
           - (SELECT range_agg(int8range(f.id, f.id + 1)) FROM found f) AS ids
      FROM unnest(awa.with_journal(ARRAY(SELECT f.id FROM found f))) w(id)
)
SELECT (SELECT count(*) FROM (SELECT w.id FROM awa.waiting_backlog w
                              UNION ALL
                              SELECT d.job_id FROM awa.deferred_jobs d
                               WHERE d.state = 'waiting_external') k
         WHERE %(cancels)s AND NOT isempty(y.ids) AND k.id <@ y.ids)
     + (SELECT count(*) FROM unnest(y.ids) r
          JOIN awa.finished_jobs f ON f.job_id >= lower(r) AND f.job_id < upper(r)
         WHERE %(revives)s AND f.state <> 'completed') AS jobs
  FROM family y


-- name: since_failing
-- The time at which job `j` began to fail. A later attempt doesn't take it out of a selection.
coalesce((j.errors -> 0 ->> 'at')::timestamptz, j.finalized_at, j.ready_at)


-- name: since_state
-- The time at which job `j` entered its state.
CASE j.state WHEN 'available' THEN j.run_at ELSE coalesce(j.finalized_at, j.ready_at) END
