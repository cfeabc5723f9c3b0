-- name: arrivals
-- Counts the jobs that need the change of an operation chain, but began to match too late for it.
-- index: the indexes of {jobs}; batch_operations (first_operation), batch_operation_blocks primary
--        key
-- bound: the backlog; the caller sets a statement timeout
-- params: first (operation), bound (its greatest job id), selected_at (when it selected its jobs),
--         and the parameters of the filter and of the kind
WITH later AS MATERIALIZED (
    SELECT j.id FROM {jobs} j
     WHERE {filter} AND ({unchanged}) IS NOT TRUE
       AND (j.id > %(bound)s OR greatest(j.created_at, {since}) > %(selected_at)s)
), chain AS MATERIALIZED (
    SELECT array_agg(o.id) AS ids FROM awa.batch_operations o
     WHERE o.id = %(first)s OR o.first_operation = %(first)s
)
SELECT count(*) AS jobs
  FROM later, chain
 WHERE later.id > %(bound)s
    OR NOT EXISTS (SELECT FROM unnest(chain.ids) part(id), awa.item_of(part.id, later.id) OFFSET 0)
