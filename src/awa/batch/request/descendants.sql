-- name: descendants
-- Counts the descendants of the matching workflows that don't match themselves, but would be
-- cancelled or revived with them.
-- index: the indexes of {jobs}; the indexes of awa.descendants; finished_jobs primary key
-- bound: the matching jobs, the backlog, and the descendants
-- params: operation (null, or only its confirmed jobs count), cancels, revives, and the parameters
--         of the filter
WITH matched AS MATERIALIZED (
    SELECT j.id FROM {jobs} j
     WHERE {filter} AND (%(operation)s::uuid IS NULL OR j.id <@ (
           SELECT c.ids FROM awa.confirmed_jobs c
            WHERE c.operation_id = %(operation)s AND c.block = j.id >> 12))
), family AS MATERIALIZED (
    SELECT range_agg(awa.descendants(w.id))
           - (SELECT range_agg(int8range(f.id, f.id + 1)) FROM matched f) AS ids
      FROM unnest(awa.with_journal(ARRAY(SELECT f.id FROM matched f))) w(id)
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
