-- name: recheck_ended_places
-- As recheck_places, for the ended jobs of a chunk.
-- index: finished_jobs primary key
SELECT f.job_id AS id, f.queue, f.state, f.priority
  FROM (SELECT k.* FROM awa.finished_jobs k
         WHERE k.job_id = ANY ((SELECT ids FROM outside)::bigint[]) OFFSET 0) f


-- name: recheck_ended_rows
-- As recheck_rows, for the ended jobs of a chunk.
-- index: finished_jobs primary key
SELECT f.job_id, f.kind, f.queue, f.state, f.priority, f.attempt, f.created_at,
       coalesce(f.run_at, f.created_at), f.args, coalesce(f.tags, ARRAY[]::text[]),
       coalesce(f.errors, jsonb_build_array()), f.finalized_at, f.metadata
  FROM (SELECT k.* FROM awa.finished_jobs k
         WHERE k.job_id = ANY ((SELECT ids FROM outside)::bigint[]) OFFSET 0) f


-- name: recheck_places
-- Returns the locked jobs of a chunk, for filters that depend only on queue, priority and state.
-- index: lanes and deferred_jobs primary keys
SELECT g.job_id AS id, l.queue, 'available'::text AS state, l.priority
  FROM picked p
 CROSS JOIN LATERAL (SELECT DISTINCT unnest(p.lanes) AS id) u
 CROSS JOIN LATERAL (SELECT k.* FROM awa.lanes k WHERE k.lane_id = u.id OFFSET 0) l
 CROSS JOIN LATERAL (SELECT p.ids[n] FROM unnest(array_positions(p.lanes, l.lane_id)) n) g(job_id)
UNION ALL
SELECT d.job_id, d.queue, d.state, d.priority FROM deferred d


-- name: recheck_renamed
-- Adds the locked jobs of a chunk whose kind no longer matches. Reads them only if jobs may have
-- been renamed since the operation started.
-- index: batch_operations_renames; those of {rows}
-- params: id (operation), and those of the filter
UNION ALL
SELECT j.id, 'filter_drift' FROM ({rows}) j
 WHERE ({filter}) IS NOT TRUE AND EXISTS (
       SELECT FROM awa.batch_operations r
        WHERE (r.op_kind = 'set_kind' OR r.spec ->> 'op_kind' = 'set_kind')
          AND (r.finalized_at < (SELECT o.submitted_at FROM awa.batch_operations o
                                  WHERE o.id = %(id)s)) IS NOT TRUE)


-- name: recheck_rows
-- Returns the locked jobs of a chunk with their rows, for all other filters.
-- index: ready_entries (lane_id, lane_seq), deferred_jobs primary key
SELECT r.job_id AS id, r.kind, l.queue, 'available'::text AS state, l.priority, r.attempt,
       r.created_at,
       coalesce(r.run_at, r.created_at) AS run_at, r.args,
       coalesce(r.tags, ARRAY[]::text[]) AS tags,
       coalesce(r.errors, jsonb_build_array()) AS errors, NULL::timestamptz AS finalized_at,
       r.metadata
  FROM (SELECT g.*, k.queue, k.priority
          FROM picked p, awa.spans_of(p.lanes, p.seqs, p.slots) g JOIN awa.lanes k USING (lane_id)
        OFFSET 0) l
 CROSS JOIN LATERAL (SELECT e.* FROM awa.ready_entries e
                      WHERE e.slot = l.slot AND e.lane_id = l.lane_id
                        AND e.lane_seq BETWEEN l.first_seq AND l.last_seq
                        AND (l.wanted IS NULL OR e.lane_seq <@ l.wanted)
                      ORDER BY e.lane_seq OFFSET 0) r
UNION ALL
SELECT d.job_id, d.kind, d.queue, d.state, d.priority, d.attempt, d.created_at, d.run_at, d.args,
       coalesce(d.tags, ARRAY[]::text[]), coalesce(d.errors, jsonb_build_array()),
       NULL::timestamptz, d.metadata
  FROM deferred d
