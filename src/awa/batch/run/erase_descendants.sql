-- name: is_descendant
-- Selects the jobs `j` whose workflow an erasure has erased, or is about to erase.
-- index: batch_operation_blocks primary key
-- params: id (the erasure)
CASE WHEN awa.workflow_of(j.metadata) IS NULL THEN false
     ELSE (SELECT parent.state IN ('pending', 'processed') OR parent.reason = 'not_found'
             FROM awa.item_of(%(id)s, awa.workflow_of(j.metadata)) parent)
          IS TRUE END


-- name: descendants_after
-- Returns the job id after which an erasure has to search for descendants, or no row.
-- params: id
SELECT s.after_id FROM awa.descendant_searches s WHERE s.operation_id = %(id)s


-- name: descendants_progress
-- Counts the new items of an erasure, and stores how far its search for descendants has come.
-- params: id, listed, after (null: the search has ended)
WITH ended AS (
    DELETE FROM awa.descendant_searches WHERE operation_id = %(id)s AND %(after)s::bigint IS NULL
), moved AS (
    UPDATE awa.descendant_searches SET after_id = %(after)s
     WHERE operation_id = %(id)s AND %(after)s::bigint IS NOT NULL
)
UPDATE awa.batch_operations
   SET total_matched = total_matched + %(listed)s, confirmed = confirmed + %(listed)s,
       wait_until = NULL, updated_at = clock_timestamp()
 WHERE id = %(id)s


-- name: count_descendants
-- Counts the descendants of the matching workflows, in any state, that don't match themselves.
-- index: the indexes of {jobs}, awa.stored_jobs and awa.gone_jobs
-- bound: the matching jobs; if there is a workflow among them, the stored rows after it
-- params: operation (null, or only its confirmed jobs count), and the parameters of the filter
WITH RECURSIVE matched AS MATERIALIZED (
    SELECT range_agg(int8range(j.id, j.id + 1)) AS ids,
           least(min(j.id) FILTER (WHERE j.metadata ? '_awa_workflow'),
                 (SELECT min(w) FROM unnest(awa.with_journal(array_agg(j.id))) w)) AS first_workflow
      FROM {jobs} j
     WHERE {filter} AND (%(operation)s::uuid IS NULL OR j.id <@ (
           SELECT c.ids FROM awa.confirmed_jobs c
            WHERE c.operation_id = %(operation)s AND c.block = j.id >> 12))
), children AS MATERIALIZED (
    SELECT k.id, awa.workflow_of(k.metadata) AS workflow_id FROM awa.stored_jobs k
     WHERE k.id > (SELECT first_workflow FROM matched) AND awa.workflow_of(k.metadata) < k.id
), generations(ids) AS (
    SELECT ids FROM matched WHERE first_workflow IS NOT NULL
    UNION ALL
    SELECT (SELECT range_agg(int8range(c.id, c.id + 1)) FROM children c
             WHERE c.workflow_id <@ g.ids)
      FROM generations g WHERE g.ids IS NOT NULL
), others AS MATERIALIZED (
    SELECT ARRAY(SELECT generate_series(lower(span), upper(span) - 1)
                   FROM unnest((SELECT range_agg(g.ids) FROM generations g) - m.ids) span) AS ids
      FROM matched m
)
SELECT cardinality(ids) - cardinality(awa.gone_jobs(ids)) AS jobs FROM others
