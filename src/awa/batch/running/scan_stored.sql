-- name: scan_stored
-- Adds a page of matching jobs in any place, by job id. Also returns the other jobs with an older
-- copy in the ring that matches.
-- index: ready_entries (lane_id, lane_seq) and (job_id); (queue, job_id) and the primary keys of
--        deferred_jobs and finished_jobs; batch_operation_items primary key; those of {lane_rows}
-- bound: `rows` rows of each place and queue, the other rows of their jobs, and lane_rows_max
-- params: id (operation), after (job id), bound (greatest job id), ids (the page; null: the next
--         `rows`), queues (null: any), lane_rows_max (0: an earlier page wasn't by_lanes), states
--         (eligible ones), left (items that may still be listed; null: any number), anywhere (the
--         filter's; null: none), and those of the filter
-- One snapshot shows a job in exactly one place, so a job can't escape by moving. No index orders a
-- lane by job id. So each page sorts all rows of the queues' lanes (by_lanes), unless there are too
-- many of them. Then it walks the ids of all lanes. Finding the state of a job costs much more than
-- reading its row, so it is done only for jobs with a row that {may_match}.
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
    (SELECT e.job_id AS id, true AS may_match FROM own e
      WHERE e.job_id > %(after)s AND e.job_id <= %(bound)s AND (SELECT by_lanes FROM way)
      ORDER BY e.job_id LIMIT %(rows)s)
    UNION ALL
    (SELECT j.id, (%(queues)s::text[] IS NULL OR j.lane_id IN (SELECT lane_id FROM lanes))
                  AND {may_match}
       FROM (SELECT {raw_columns}, lane_id FROM awa.ready_entries) j
      WHERE j.id > %(after)s AND j.id <= %(bound)s AND NOT (SELECT by_lanes FROM way)
      ORDER BY j.id LIMIT %(rows)s)
    UNION ALL
    (SELECT k.id, k.may_match FROM queues q CROSS JOIN LATERAL (
            (SELECT j.id, {may_match} AS may_match
               FROM (SELECT {raw_columns} FROM awa.deferred_jobs WHERE queue = q.name) j
              WHERE j.id > %(after)s AND j.id <= %(bound)s ORDER BY j.id LIMIT %(rows)s)
            UNION ALL
            (SELECT j.id, {may_match}
               FROM (SELECT {raw_columns} FROM awa.finished_jobs WHERE queue = q.name) j
              WHERE j.id > %(after)s AND j.id <= %(bound)s ORDER BY j.id LIMIT %(rows)s)) k
      ORDER BY k.id LIMIT %(rows)s)
    UNION ALL
    (SELECT j.id, {may_match} FROM (SELECT {raw_columns} FROM awa.deferred_jobs) j
      WHERE j.id > %(after)s AND j.id <= %(bound)s AND %(queues)s::text[] IS NULL
      ORDER BY j.id LIMIT %(rows)s)
    UNION ALL
    (SELECT j.id, {may_match} FROM (SELECT {raw_columns} FROM awa.finished_jobs) j
      WHERE j.id > %(after)s AND j.id <= %(bound)s AND %(queues)s::text[] IS NULL
      ORDER BY j.id LIMIT %(rows)s)
    ORDER BY id LIMIT %(rows)s
), walk AS MATERIALIZED (
    SELECT count(*) AS walked, max(id) AS last_id, array_agg(id) FILTER (WHERE may_match) AS ids
      FROM page
), wanted AS MATERIALIZED (  -- the last job may have more rows than the page shows
    SELECT w.walked, w.last_id, coalesce(%(ids)s::bigint[], w.last_id || CASE
               WHEN %(anywhere)s::text IS NULL OR %(queues)s::text[] IS NOT NULL THEN w.ids
               ELSE ARRAY(SELECT unnest(w.ids) INTERSECT SELECT * FROM awa.jobs_to_search(
                              %(anywhere)s::text, %(after)s::bigint + 1, w.last_id)) END) AS ids
      FROM walk w
), matching AS MATERIALIZED (
    SELECT j.id, j.state, j.lane_id, j.lane_seq, j.slot, j.attempt
      FROM ({lane_rows}
            UNION ALL
            SELECT k.id, k.kind, k.queue, k.state, k.priority, k.attempt, k.created_at, k.run_at,
                   k.args, k.metadata, k.tags, k.errors, k.finalized_at, NULL, NULL, NULL
              FROM (SELECT * FROM awa.deferred_places UNION ALL SELECT * FROM awa.finished_places) k
             WHERE k.id = ANY ((SELECT ids FROM wanted)::bigint[])
            OFFSET 0) j
     WHERE j.id <= %(bound)s AND {filter}
), found AS NOT MATERIALIZED (
    SELECT * FROM matching m WHERE m.state = ANY (%(states)s)
), listed AS (
    INSERT INTO awa.batch_operation_items (operation_id, job_id, lane_id, lane_seq, slot, attempt)
    SELECT %(id)s, p.id, p.lane_id, p.lane_seq, p.slot,
           CASE WHEN p.state = 'completed' AND p.lane_id IS NOT NULL THEN p.attempt END
      FROM found p  -- for the attempt, see awa.pick_chunk
     WHERE {confirmed} AND {unlisted}
     ORDER BY p.id LIMIT %(left)s
    RETURNING job_id
)
SELECT w.walked, w.last_id, (SELECT by_lanes FROM way), (SELECT count(*) FROM listed) AS listed,
       (SELECT count(*) FROM found p WHERE NOT {confirmed}) AS later,
       ARRAY(SELECT m.id FROM matching m
              WHERE m.state IN ('left', 'recorded')
                AND m.id NOT IN (SELECT job_id FROM listed)) AS leftovers
  FROM wanted w


-- name: may_match
-- Selects the rows `j` that meet the conditions which need no state, or whose arguments the scan
-- has to report as unchecked.
-- params: those of the filter
CASE WHEN {raw} THEN true ELSE {unchecked} END


-- name: raw_columns
-- The columns of a stored row that the conditions with the trait RAW read.
job_id AS id, kind, args, metadata, created_at, coalesce(run_at, created_at) AS run_at,
coalesce(tags, ARRAY[]::text[]) AS tags, coalesce(errors, jsonb_build_array()) AS errors


-- name: lane_rows
-- Returns the rows in lanes of the jobs in `wanted`, with the columns that filters read.
-- index: those of awa.lane_states_of
SELECT s.job_id AS id, r.kind, s.queue, s.state, s.priority,
       (r.attempt + (s.claim_no IS NOT NULL)::int)::smallint AS attempt, r.created_at,
       coalesce(r.run_at, r.created_at) AS run_at, r.args, r.metadata,
       coalesce(r.tags, ARRAY[]::text[]) AS tags,
       coalesce(r.errors, jsonb_build_array()) AS errors, s.closed_at AS finalized_at,
       s.lane_id, s.lane_seq, s.slot
  FROM awa.lane_states_of((SELECT ids FROM wanted)) s
 CROSS JOIN LATERAL (SELECT e.* FROM awa.ready_entries e
                      WHERE e.slot = s.slot AND e.ctid = s.address OFFSET 0) r
