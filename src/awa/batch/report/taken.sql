-- name: changing_since
-- Returns the operations outside a chain that have changed jobs, and hadn't ended at a time.
-- `overlaps` is true for those that were submitted before another time.
-- index: the indexes of awa.operations_since
-- bound: the operations since then
-- params: first (operation of the chain), since, until, limit
SELECT o.*, o.submitted_at < %(until)s AS "overlaps"
  FROM awa.operations_since(%(since)s) o
 WHERE o.processed > 0 AND o.purge_began_at IS NULL
   AND coalesce(o.first_operation, o.id) <> %(first)s
 ORDER BY o.submitted_at, o.id
 LIMIT %(limit)s


-- name: taken
-- Counts the jobs that need a change and have left its search, by the operation that took them.
-- index: batch_operation_blocks primary key; the indexes of {jobs}
-- bound: the items of the takers; the caller sets a statement timeout
-- params: takers (first operations), settled_by (operations that make the change), selected_states,
--         waiting_states, selected_at, ids_max, reads_keys (whether the filter needs that look-up),
--         and the parameters of the filter and of the kind
WITH changes AS MATERIALIZED (
    SELECT taker.id AS taker, item.job_id, item.processed_at, item.before
      FROM unnest(%(takers)s::uuid[]) taker(id),
           unnest(awa.operation_chain(taker.id::text)) step(id),
           LATERAL (SELECT x.job_id, x.processed_at, x.before FROM awa.batch_operation_items x
                     WHERE x.operation_id = step.id AND x.state = 'processed' OFFSET 0) item
), unsettled AS MATERIALIZED (
    SELECT j.*
      FROM (SELECT j.*, (SELECT k.concurrency_key FROM awa.stored_keys(j.id) k
                          WHERE %(reads_keys)s) AS concurrency_key
              FROM {jobs} j WHERE j.id = ANY (ARRAY(SELECT job_id FROM changes)) OFFSET 0) j
     WHERE ({filter}) IS NOT TRUE AND ({unchanged}) IS NOT TRUE
       AND NOT EXISTS (SELECT FROM unnest(%(settled_by)s::uuid[]) part(id),
                                   awa.item_of(part.id, j.id) item
                        WHERE item.state = 'processed' OFFSET 0)
), history AS (
    -- The values before a change: its own old values, and those of all later changes.
    SELECT c.taker, c.job_id, c.processed_at,
           array_agg(c.before) OVER (PARTITION BY c.job_id ORDER BY c.processed_at DESC) AS befores
      FROM changes c
), taken AS MATERIALIZED (
    SELECT DISTINCT ON (j.id) j.id, j.queue, j.state, h.taker, h.processed_at
      FROM unsettled j JOIN history h ON h.job_id = j.id,
           LATERAL (SELECT jsonb_object_agg(pair.key, pair.value ORDER BY b.nth) AS old
                      FROM unnest(h.befores) WITH ORDINALITY b(before, nth),
                           jsonb_each(b.before) pair) o
     WHERE (SELECT j.state = ANY (%(selected_states)s::text[]) AND {filter}
              FROM (SELECT j.id, j.created_at, j.finalized_at, j.metadata, j.errors,
                           coalesce(o.old ->> 'kind', j.kind) AS kind,
                           coalesce(o.old ->> 'queue', j.queue) AS queue,
                           coalesce((o.old ->> 'priority')::smallint, j.priority) AS priority,
                           coalesce(o.old ->> 'state', j.state) AS state,
                           coalesce((o.old ->> 'attempt')::int, j.attempt) AS attempt,
                           CASE WHEN o.old ? 'run_at'  -- null for a job that was due at once
                                THEN coalesce((o.old ->> 'run_at')::timestamptz, j.created_at)
                                ELSE j.run_at END AS run_at,
                           coalesce((o.old ->> 'args')::json, j.args) AS args,
                           -- An item only has the tags to restore. The earliest change decides.
                           ARRAY(SELECT t.tag
                                   FROM (SELECT tag, true, 0 FROM unnest(j.tags) tag
                                         UNION ALL
                                         SELECT tag, step = 'with_tags', b.nth
                                           FROM unnest(h.befores) WITH ORDINALITY b(before, nth),
                                                unnest(ARRAY['with_tags', 'without_tags']) step,
                                                jsonb_array_elements_text(b.before -> step) tag
                                        ) t(tag, was_there, nth)
                                  GROUP BY t.tag
                                 HAVING (array_agg(t.was_there ORDER BY t.nth DESC))[1]
                           ) AS tags,
                           CASE WHEN o.old ? 'concurrency_key' THEN o.old ->> 'concurrency_key'
                                ELSE j.concurrency_key END AS concurrency_key) j)
     ORDER BY j.id, h.processed_at DESC
)
SELECT t.taker, count(*) FILTER (WHERE t.processed_at > %(selected_at)s::timestamptz) AS previewed,
       bool_and(t.state = ANY (%(waiting_states)s::text[])) AS are_waiting,
       (array_agg(t.id ORDER BY t.id))[:%(ids_max)s] AS first_ids,
       (SELECT range_agg(int8range(id, id + 1))::text FROM taken) AS ids,
       (SELECT jsonb_object_agg(q.queue, q.jobs)
          FROM (SELECT queue, count(*) AS jobs FROM taken WHERE taker = t.taker GROUP BY queue) q
       ) AS queues
  FROM taken t
 GROUP BY t.taker


-- name: selects_only
-- Returns whether the given jobs are the only matching ones that an operation has changed, or has
-- yet to change.
-- index: the indexes of {jobs}; batch_operation_blocks primary key
-- bound: a search with the filter; the caller sets a statement timeout
-- params: meant (a multirange of ids), taker (first operation), is_active, and the parameters of
--         the filter and of the kind
SELECT NOT EXISTS (SELECT FROM {jobs} j
                    WHERE {filter} AND ({unchanged}) IS NOT TRUE
                      AND NOT j.id <@ (SELECT %(meant)s::int8multirange)
                      AND EXISTS (
                          SELECT
                            FROM unnest((SELECT awa.operation_chain(%(taker)s::text))) part(id),
                                 awa.item_of(part.id, j.id) item
                           WHERE item.state = 'processed'
                              OR item.state = 'pending' AND %(is_active)s
                          OFFSET 0)) AS is_exact
