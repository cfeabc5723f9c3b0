-- name: erase
-- Erases the selected jobs, and the jobs of the chunk that are running or completed and still
-- match.
-- moves: any state -> gone
-- params: id (operation), and the parameters of the filter
WITH lookup AS MATERIALIZED (
    SELECT p.rest AS ids FROM chunk p
), claimed AS MATERIALIZED (
    SELECT j.id, j.state, ({filter}) IS TRUE AS matches
      FROM ({lane_rows} OFFSET 0) j WHERE j.state IN ('running', 'completed')
)
SELECT r.*
  FROM (SELECT e.*
          FROM jobs_to_change s
         CROSS JOIN LATERAL awa.erase_jobs(
               %(id)s, s.ids, s.lanes, s.seqs, s.slots,
               ARRAY(SELECT unnest(w.ids) FROM lookup w
                     EXCEPT SELECT c.id FROM claimed c WHERE NOT c.matches),
               ARRAY(SELECT c.id FROM claimed c WHERE c.matches AND c.state = 'running'),
               ARRAY(SELECT c.id FROM claimed c WHERE c.matches AND c.state = 'completed')) e
        UNION ALL
        SELECT c.id, 'filter_drift' FROM claimed c WHERE NOT c.matches) k,
       awa.not_moved(k.job_id, k.outcome) r


-- name: erase_edits
-- Removes the old arguments that match the filter from a page of one edit's items, and returns
-- where the next page begins. No row after the last edit.
-- index: batch_operations and batch_operation_blocks primary keys
-- bound: the operations, and `rows` items
-- params: id (the erasure), edit and after (where the page begins), rows, only_gone (leave jobs
--         alone that still exist), and the parameters of the filter
WITH edit AS MATERIALIZED (
    SELECT o.id, CASE WHEN o.id = %(edit)s::uuid THEN %(after)s::bigint ELSE 0 END AS after
      FROM awa.batch_operations o
     WHERE o.id >= %(edit)s::uuid AND 'edit_args' IN (o.op_kind, o.spec ->> 'op_kind')
       AND (o.id > %(edit)s::uuid OR %(after)s::bigint IS NOT NULL)
     ORDER BY o.id LIMIT 1
), page AS MATERIALIZED (
    SELECT j.id, j.args IS NOT NULL AND {filter} AS matches
      FROM edit e CROSS JOIN LATERAL (
           SELECT i.job_id AS id, (i.before ->> 'args')::json AS args,
                  NULL::jsonb AS errors, NULL::jsonb AS metadata, NULL::text[] AS tags,
                  NULL::text AS state
             FROM awa.items_after(e.id, e.after, %(rows)s) i OFFSET 0) j
), to_erase AS MATERIALIZED (
    SELECT ARRAY(SELECT unnest(CASE WHEN %(only_gone)s THEN awa.gone_jobs(k.ids) ELSE k.ids END)
                  ORDER BY 1) AS ids
      FROM (SELECT ARRAY(SELECT p.id FROM page p WHERE p.matches) AS ids) k
)
SELECT e.id::text AS edit,
       (SELECT max(p.id) FROM page p HAVING count(*) = %(rows)s) AS after,
       awa.erase_records(%(id)s, f.ids, e.id) IS NULL AS erased
  FROM edit e, to_erase f


-- name: unerased_twins
-- Returns the jobs that don't match, and are copies or originals of the first matching jobs, or
-- other copies of these originals.
-- index: the indexes of {jobs}; the indexes of awa.remaining_copies
-- bound: the bound of awa.remaining_copies for 5,000 jobs and their originals
-- params: the parameters of the filter
WITH RECURSIVE matching AS MATERIALIZED (
    SELECT j.id, awa.original_of(j.metadata) AS original FROM {jobs} j WHERE {filter} LIMIT 5000
), originals(id) AS (
    SELECT m.original FROM matching m WHERE m.original IS NOT NULL
    UNION
    SELECT (SELECT awa.original_of(k.metadata) FROM awa.job_places k WHERE k.id = o.id)
      FROM originals o WHERE o.id IS NOT NULL
), twins AS MATERIALIZED (
    SELECT k.id FROM awa.job_places k WHERE k.id = ANY (ARRAY(SELECT id FROM originals))
    UNION
    SELECT unnest(awa.remaining_copies(
        ARRAY(SELECT id FROM matching UNION SELECT id FROM originals), NULL))
)
SELECT ARRAY(SELECT id FROM twins
             EXCEPT SELECT j.id FROM {jobs} j WHERE EXISTS (SELECT FROM twins) AND {filter}
             ORDER BY 1) AS ids
