-- name: suspects_in_range
-- Returns the highest ids in a range whose rows pass a {prefilter}, in descending order.
-- index: those of awa.stored_jobs
-- bound: the range
-- params: from_id, before_id, places, max_rows (null: all), and those of the prefilter
SELECT ARRAY(SELECT j.id FROM awa.stored_jobs j
              WHERE j.id >= %(from_id)s::bigint AND j.id < %(before_id)s::bigint
                AND j.place = ANY (%(places)s::text[]) AND {prefilter}
              ORDER BY j.id DESC LIMIT %(max_rows)s) AS ids


-- name: all_suspects
-- Returns the ids of the rows that pass a {prefilter} as a multirange, their number, and an
-- estimate of all rows in the ring.
-- index: ready_entries (lane_id, lane_seq), if the filter selects {lanes}
-- bound: the whole store; the caller limits the time
-- params: by_lanes, places, max_rows, and those of the prefilter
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
-- index: that of {jobs}
-- params: suspects (a multirange)
(SELECT * FROM {jobs} s
  WHERE s.id = ANY (ARRAY(SELECT generate_series(lower(g), upper(g) - 1)
                            FROM unnest(%(suspects)s::int8multirange) g)))


-- name: many_suspects
-- Reads all of {jobs}, and keeps the suspects.
-- params: suspects (a multirange)
(SELECT * FROM {jobs} s WHERE s.id <@ (SELECT %(suspects)s::int8multirange))
