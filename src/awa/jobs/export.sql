-- name: export_last
-- Returns the highest id that a job can have now.
SELECT p.last_value FROM awa.job_positions p


-- name: export_range
-- Returns the id that is about `rows` rows above another, or null if there are fewer.
-- index: ready_entries (job_id); primary keys of deferred_jobs and finished_jobs
-- bound: `rows` rows of each place
-- params: after, rows, lanes, deferred, finished (booleans: which places)
SELECT least((SELECT r.job_id FROM awa.ready_entries r WHERE %(lanes)s AND r.job_id > %(after)s
               ORDER BY r.job_id OFFSET %(rows)s - 1 LIMIT 1),
             (SELECT d.job_id FROM awa.deferred_jobs d WHERE %(deferred)s AND d.job_id > %(after)s
               ORDER BY d.job_id OFFSET %(rows)s - 1 LIMIT 1),
             (SELECT f.job_id FROM awa.finished_jobs f WHERE %(finished)s AND f.job_id > %(after)s
               ORDER BY f.job_id OFFSET %(rows)s - 1 LIMIT 1)) AS upto


-- name: export_page
-- Returns the matching jobs in a range of ids as JSON objects, each followed by the character 30,
-- which JSON can't contain. The page ends early, at `last_id`, if it gets too large.
-- index: those of awa.job_places
-- bound: the range; returns about max_bytes and one job
-- params: after, upto, max_bytes, the places as for export_range, and those of the filter. {range}
--         is a condition on job_id.
-- The keys are stored as digests, which awa.unique_recipe and awa.route_key accept in this form.
-- A job's current row has its keys: the one outside of the lanes, or else the newest.
WITH keys AS MATERIALIZED (
    SELECT DISTINCT ON (k.job_id) k.*
      FROM (SELECT job_id, lane_seq, route_shard, kept_columns FROM awa.ready_entries
             WHERE %(lanes)s AND {range}
            UNION ALL
            SELECT job_id, NULL, route_shard, kept_columns FROM awa.deferred_jobs
             WHERE %(deferred)s AND {range}
            UNION ALL
            SELECT job_id, NULL, route_shard, kept_columns FROM awa.finished_jobs
             WHERE %(finished)s AND {range}) k
     WHERE k.unique_key IS NOT NULL OR k.route_key IS NOT NULL OR k.concurrency_key IS NOT NULL
     ORDER BY k.job_id, k.lane_seq DESC NULLS FIRST
), page AS (
    SELECT j.*, k.route_shard, k.kept_columns,
           coalesce(sum(400 + octet_length(j.metadata::text) + pg_column_size(j.errors)
                        + CASE WHEN pg_column_compression(j.args) IS NULL
                               THEN pg_column_size(j.args) ELSE octet_length(j.args::text) END)
                    OVER (ORDER BY j.id ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING),
                    0) <= %(max_bytes)s AS fits
      FROM (SELECT * FROM awa.lane_places WHERE %(lanes)s
            UNION ALL SELECT * FROM awa.deferred_places WHERE %(deferred)s
            UNION ALL SELECT * FROM awa.finished_places WHERE %(finished)s) j
      LEFT JOIN keys k ON k.job_id = j.id
     WHERE j.id > %(after)s AND j.id <= %(upto)s AND {filter}
)
SELECT count(*) FILTER (WHERE p.fits) AS jobs, max(p.id) FILTER (WHERE p.fits) AS last_id,
       bool_and(p.fits) IS NOT FALSE AS is_whole,
       convert_to(string_agg(row_to_json(l)::text, chr(30)) FILTER (WHERE p.fits) || chr(30),
                  'UTF8') AS lines
  FROM page p
 CROSS JOIN LATERAL (
       SELECT p.id, p.kind, p.queue, p.state, p.priority, p.attempt, p.max_attempts, p.args, p.tags,
              p.metadata, p.errors, p.run_at, p.created_at, p.attempted_at, p.finalized_at,
              '_awa_stored:' || coalesce(p.route_shard, 0) || ':' || encode(p.route_key, 'hex')
                  AS ordering_key,
              CASE WHEN p.unique_key IS NOT NULL THEN
                  json_build_object('key', '_awa_stored:' || encode(p.unique_key, 'hex'))
              END AS unique_opts,
              p.concurrency_key, p.concurrency_limit) l
