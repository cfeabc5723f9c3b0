-- name: stored_page
-- Returns the size and the last id of the next page of rows in any place, and with by_lanes its ids.
-- index: ready_entries (lane_id, lane_seq) and (job_id); (queue, job_id) and the primary keys of
--        deferred_jobs and finished_jobs
-- bound: `rows` rows of each place and queue, and lane_rows_max
-- params: after (job id), bound (greatest job id), rows, queues (null: any), lane_rows_max (0: an
--         earlier page wasn't by_lanes)
-- One snapshot shows a job in exactly one place, so a job can't escape by moving. No index orders a
-- lane by job id. So each page sorts all rows of the queues' lanes (by_lanes), unless there are too
-- many of them. Then it walks the ids of all lanes.
WITH queues AS MATERIALIZED (
    SELECT DISTINCT unnest(%(queues)s::text[]) AS name
), lanes AS MATERIALIZED (
    SELECT l.lane_id FROM awa.lanes l WHERE l.queue = ANY (%(queues)s::text[])
), own AS MATERIALIZED (
    SELECT e.job_id FROM lanes l
     CROSS JOIN LATERAL (SELECT x.job_id FROM awa.ready_entries x WHERE x.lane_id = l.lane_id
                          ORDER BY x.lane_seq OFFSET 0) e
     LIMIT %(lane_rows_max)s
), way AS MATERIALIZED (
    SELECT count(*) < %(lane_rows_max)s AND EXISTS (SELECT FROM queues) AS by_lanes FROM own
), page AS (
    (SELECT job_id FROM own
      WHERE job_id > %(after)s AND job_id <= %(bound)s AND (SELECT by_lanes FROM way)
      ORDER BY job_id LIMIT %(rows)s)
    UNION ALL
    (SELECT job_id FROM awa.ready_entries
      WHERE job_id > %(after)s AND job_id <= %(bound)s AND NOT (SELECT by_lanes FROM way)
      ORDER BY job_id LIMIT %(rows)s)
    UNION ALL
    (SELECT k.job_id FROM queues q CROSS JOIN LATERAL (
            (SELECT job_id FROM awa.deferred_jobs
              WHERE queue = q.name AND job_id > %(after)s AND job_id <= %(bound)s
              ORDER BY job_id LIMIT %(rows)s)
            UNION ALL
            (SELECT job_id FROM awa.finished_jobs
              WHERE queue = q.name AND job_id > %(after)s AND job_id <= %(bound)s
              ORDER BY job_id LIMIT %(rows)s)) k
      ORDER BY k.job_id LIMIT %(rows)s)
    UNION ALL
    (SELECT job_id FROM awa.deferred_jobs
      WHERE job_id > %(after)s AND job_id <= %(bound)s AND %(queues)s::text[] IS NULL
      ORDER BY job_id LIMIT %(rows)s)
    UNION ALL
    (SELECT job_id FROM awa.finished_jobs
      WHERE job_id > %(after)s AND job_id <= %(bound)s AND %(queues)s::text[] IS NULL
      ORDER BY job_id LIMIT %(rows)s)
    ORDER BY job_id LIMIT %(rows)s
)
SELECT count(*) AS walked, max(job_id) AS last_id, (SELECT by_lanes FROM way),
       array_agg(job_id) FILTER (WHERE (SELECT by_lanes FROM way)) AS ids
  FROM page


-- name: scan_stored
-- Lists the given jobs that match, in any place. Also returns the other jobs with an older copy
-- in the ring that matches.
-- index: primary keys; the indexes of {lane_rows}
-- bound: the rows of the given jobs
-- params: ids, bound (greatest job id), states (eligible ones), and the parameters of the filter
--         and {listing}
WITH lookup AS MATERIALIZED (
    SELECT %(ids)b::bigint[] AS ids
), in_any_state AS MATERIALIZED (
    SELECT j.id, j.state, j.lane_id, j.lane_seq, j.slot, j.attempt
      FROM ({lane_rows}
            UNION ALL
            SELECT k.id, k.kind, k.queue, k.state, k.priority, k.attempt, k.created_at, k.run_at,
                   k.args, k.metadata, k.tags, k.errors, k.finalized_at, NULL, NULL, NULL
              FROM (SELECT * FROM awa.deferred_places UNION ALL SELECT * FROM awa.finished_places) k
             WHERE k.id = ANY ((SELECT ids FROM lookup)::bigint[])
            OFFSET 0) j
     WHERE j.id <= %(bound)s AND {filter}
), matched AS NOT MATERIALIZED (
    SELECT id, awa.pending_item(id, lane_id, lane_seq, slot, CASE  -- see awa.pick_chunk
                   WHEN state = 'completed' AND lane_id IS NOT NULL THEN attempt END) AS item
      FROM in_any_state WHERE state = ANY (%(states)s)
), {listing}
SELECT *, ARRAY(SELECT m.id FROM in_any_state m
                 WHERE m.state IN ('left', 'recorded')
                   AND m.id NOT IN (SELECT job_id FROM listed)) AS leftovers
  FROM counts


-- name: lane_rows
-- Returns the rows in lanes of the jobs in `lookup`, with the columns that filters read.
-- index: the indexes of awa.lane_states_of; attempts primary key
SELECT s.job_id AS id, r.kind, s.queue, s.state, s.priority,
       (r.attempt + (s.claim_no IS NOT NULL)::int)::smallint AS attempt, r.created_at,
       coalesce(r.run_at, r.created_at) AS run_at, r.args,
       CASE WHEN s.state = 'running' THEN coalesce(  -- with what its handler has saved so far
                (SELECT coalesce(r.metadata || a.metadata, a.metadata) FROM awa.attempts a
                  WHERE a.lane_seq = s.lane_seq), r.metadata)
            ELSE r.metadata END AS metadata,
       coalesce(r.tags, ARRAY[]::text[]) AS tags,
       coalesce(r.errors, jsonb_build_array()) AS errors, s.closed_at AS finalized_at,
       s.lane_id, s.lane_seq, s.slot
  FROM awa.lane_states_of((SELECT ids FROM lookup)) s
 CROSS JOIN LATERAL (SELECT e.* FROM awa.ready_entries e
                      WHERE e.slot = s.slot AND e.ctid = s.address OFFSET 0) r
