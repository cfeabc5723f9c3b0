-- name: suspects_in_range
-- Returns the highest ids in a range whose rows pass a {prefilter}, in descending order.
-- index: the indexes of awa.stored_jobs
-- bound: the range
-- params: from_id, before_id, places, max_rows (null: all), and the parameters of the prefilter
SELECT ARRAY(SELECT j.id FROM awa.stored_jobs j
              WHERE j.id >= %(from_id)s::bigint AND j.id < %(before_id)s::bigint
                AND j.place = ANY (%(places)s::text[]) AND {prefilter}
              ORDER BY j.id DESC LIMIT %(max_rows)s) AS ids


-- name: all_suspects
-- Returns the ids of the rows that pass a {prefilter} as a multirange, their number, and an
-- estimate of all rows in the ring.
-- index: ready_entries (lane_id, lane_seq), if the filter selects {lanes}
-- bound: the whole store; the caller limits the time
-- params: by_lanes, places, max_rows, and the parameters of the prefilter
SELECT coalesce(range_agg(int8range(k.id, k.id + 1)), int8multirange())::text AS ids,
       count(*) AS suspects,
       (SELECT sum(greatest(c.reltuples, 0)) FROM pg_partition_tree('awa.ready_entries') p
          JOIN pg_class c ON c.oid = p.relid WHERE p.isleaf) AS ring_rows
  FROM (SELECT j.id FROM awa.stored_jobs j
         WHERE j.place = ANY (%(places)s::text[]) AND {prefilter}
           AND (NOT %(by_lanes)s OR j.place <> 'lanes'
                OR j.lane_id = ANY (ARRAY(SELECT j.lane_id FROM awa.lanes j WHERE {lanes})))
         LIMIT %(max_rows)s) k


-- name: few_suspects
-- Looks up the suspects in {jobs}.
-- index: the indexes of {jobs}
-- params: suspects (a multirange)
(SELECT * FROM {jobs} s
  WHERE s.id = ANY (ARRAY(SELECT generate_series(lower(g), upper(g) - 1)
                            FROM unnest(%(suspects)s::int8multirange) g)))


-- name: many_suspects
-- Reads all of {jobs}, and keeps the suspects.
-- params: suspects (a multirange)
(SELECT * FROM {jobs} s WHERE s.id <@ (SELECT %(suspects)s::int8multirange))


-- name: operation_suspects
-- Returns the jobs of an operation from {by_id} if it {is_small}, and otherwise from {by_walk}.
-- index: the indexes of {by_id}; batch_operation_blocks primary key
-- bound: a multiple of the operation's items
-- params: f_operation_id
((SELECT * FROM {by_id} s
   WHERE {is_small} AND s.id = ANY ((SELECT awa.jobs_of_operation(%(f_operation_id)s))::bigint[])
  OFFSET 0)
 UNION ALL
 (SELECT * FROM {by_walk} s
   WHERE NOT {is_small}
     AND s.id <@ (SELECT range_agg(int8range(u.id, u.id + 1))
                    FROM unnest(awa.jobs_of_operation(%(f_operation_id)s)) u(id))
  OFFSET 0))


-- name: is_small_operation
-- Whether an operation has changed at most {few_jobs} jobs, or a {few_share} of the stored ones.
-- params: f_operation_id
(SELECT awa.operation_size(%(f_operation_id)s)
        <= greatest({few_jobs}, {few_share} * sum(greatest(c.reltuples, 0)))
   FROM pg_class c
  WHERE c.relkind = 'r' AND c.oid = ANY (
        ARRAY(SELECT p.relid FROM pg_partition_tree('awa.ready_entries') p)
        || ARRAY['awa.ready_entries', 'awa.deferred_jobs', 'awa.finished_jobs']::regclass[]))


-- name: operation_ids
-- Returns the ids of an operation's jobs, or null if it has more than max_jobs.
-- index: batch_operation_blocks primary key
-- bound: the operation's items
-- params: operation, max_jobs (null: any number)
SELECT CASE WHEN (awa.operation_size(%(operation)s) > %(max_jobs)s::bigint) IS NOT TRUE
            THEN awa.jobs_of_operation(%(operation)s) END
