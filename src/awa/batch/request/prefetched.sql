-- name: claimed_jobs
-- Returns the running jobs as they would be if their workers handed them back.
-- bound: the running jobs
-- params: among (the only ids to return, or null)
SELECT waiting.*, NULL::int AS lane_id, NULL::bigint AS lane_seq, NULL::smallint AS slot
  FROM awa.running_jobs running,
       jsonb_populate_record(running, jsonb_build_object(
           'state', 'available', 'attempt', running.attempt - 1)) waiting
 WHERE (running.id <@ %(among)s::int8multirange) IS NOT FALSE


-- name: count_claimed
-- Counts the matching jobs, and returns their bound as preview/counting does.
-- bound: reads {jobs}
-- params: the parameters of the filter
SELECT count(*) AS jobs, max(j.id) AS last_id, max({since}) AS last_at
  FROM {jobs} j WHERE {filter}


-- name: ids_of_jobs
-- Returns the ids of the matching jobs as a multirange, or null.
-- bound: reads {jobs}
-- params: last_id (null: no bound), and the parameters of the filter
SELECT range_agg(int8range(j.id, j.id + 1))::text AS ids
  FROM {jobs} j WHERE {filter} AND (j.id > %(last_id)s::bigint) IS NOT TRUE
