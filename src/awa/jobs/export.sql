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
-- index: the indexes of awa.job_places
-- bound: the range; returns about max_bytes and one job
-- params: after, upto, max_bytes, the places as for export_range, and the parameters of the filter.
--         {range} is a condition on job_id.
-- The keys are stored as digests, which awa.unique_recipe and awa.route_key accept in this form.
-- A job's current row has its keys: the one outside of the lanes, or else the newest.
-- Most rows of a backlog lie past their lane's cursor and tombstones, which shows that they wait.
-- For them, awa.lane_places would take as long as the rest of the statement, as would row_to_json.
WITH heads AS MATERIALIZED (
    SELECT h.lane_id, h.queue, h.priority,
           greatest(h.cursor, h.last_dead + 1, p.passed_below) AS waiting_from
      FROM awa.lane_heads h LEFT JOIN awa.lane_passed p USING (lane_id)
), entries AS NOT MATERIALIZED (
    SELECT r.*, h.queue, h.priority, r.lane_seq >= h.waiting_from AS waits
      FROM awa.ready_entries r LEFT JOIN heads h USING (lane_id) WHERE %(lanes)s AND {range}
    OFFSET 0  -- otherwise, the range is read once for each lane
), unsure AS MATERIALIZED (
    SELECT min(e.job_id) AS first_id, max(e.job_id) AS last_id FROM entries e WHERE NOT e.waits
), keys AS MATERIALIZED (
    SELECT DISTINCT ON (k.job_id) k.*
      FROM (SELECT job_id, lane_seq, route_shard, kept_columns FROM awa.ready_entries
             WHERE (SELECT first_id FROM unsure) IS NOT NULL AND {range}
            UNION ALL
            SELECT job_id, NULL, route_shard, kept_columns FROM awa.deferred_jobs
             WHERE %(deferred)s AND {range}
            UNION ALL
            SELECT job_id, NULL, route_shard, kept_columns FROM awa.finished_jobs
             WHERE %(finished)s AND {range}) k
     WHERE k.unique_key IS NOT NULL OR k.route_key IS NOT NULL OR k.concurrency_key IS NOT NULL
     ORDER BY k.job_id, k.lane_seq DESC NULLS FIRST
), page AS (
    SELECT j.*, sum(400 + pg_column_size(j.metadata) + pg_column_size(j.errors)
                    + CASE WHEN pg_column_compression(j.args) IS NULL THEN pg_column_size(j.args)
                           ELSE octet_length(j.args::text) END)
                OVER (ORDER BY j.id ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING)
                AS bytes_before
      FROM (SELECT e.job_id AS id, e.kind, e.queue, 'available' AS state, e.priority, e.attempt,
                   e.max_attempts, e.args, coalesce(e.tags, ARRAY[]::text[]) AS tags,
                   coalesce(e.metadata - '_awa_progress', '{{}}') AS metadata,
                   coalesce(e.errors, '[]') AS errors, coalesce(e.run_at, e.created_at) AS run_at,
                   e.created_at, NULL::timestamptz AS attempted_at,
                   NULL::timestamptz AS finalized_at, e.route_shard, e.kept_columns
              FROM entries e WHERE e.waits
            UNION ALL
            SELECT o.id, o.kind, o.queue, o.state, o.priority, o.attempt, o.max_attempts, o.args,
                   o.tags, o.metadata, o.errors, o.run_at, o.created_at, o.attempted_at,
                   o.finalized_at, k.route_shard, k.kept_columns
              FROM (SELECT * FROM awa.lane_places l
                     WHERE (SELECT first_id FROM unsure) IS NOT NULL
                       AND l.id >= (SELECT first_id FROM unsure)
                       AND l.id <= (SELECT last_id FROM unsure)
                       AND l.id NOT IN (SELECT e.job_id FROM entries e WHERE e.waits)
                    UNION ALL SELECT * FROM awa.deferred_places WHERE %(deferred)s
                    UNION ALL SELECT * FROM awa.finished_places WHERE %(finished)s) o
              LEFT JOIN keys k ON k.job_id = o.id) j
     WHERE j.id > %(after)s AND j.id <= %(upto)s AND {filter}
)
SELECT count(*) FILTER (WHERE fits) AS jobs, max(p.id) FILTER (WHERE fits) AS last_id,
       bool_and(fits) IS NOT FALSE AS is_whole,
       convert_to(string_agg(concat(
           '{{"id":', p.id, ',"kind":', to_json(p.kind), ',"queue":', to_json(p.queue),
           ',"state":"', p.state, '","priority":', p.priority, ',"attempt":', p.attempt,
           ',"max_attempts":', p.max_attempts, ',"args":', p.args,
           ',"tags":', CASE cardinality(p.tags) WHEN 0 THEN '[]' ELSE to_json(p.tags) END,
           ',"metadata":', p.metadata, ',"errors":', p.errors,
           ',"run_at":', to_json(p.run_at), ',"created_at":', to_json(p.created_at),
           CASE WHEN num_nonnulls(p.attempted_at, p.finalized_at, p.route_key, p.unique_key,
                                  p.concurrency_key) = 0
           THEN ',"attempted_at":null,"finalized_at":null,"ordering_key":null,"unique_opts":null,'
                '"concurrency_key":null,"concurrency_limit":null}}'
           ELSE ',' || substr(row_to_json(rare)::text, 2) END, chr(30)), '') FILTER (WHERE fits),
           'UTF8') AS lines
  FROM page p
 CROSS JOIN LATERAL (SELECT (p.bytes_before > %(max_bytes)s) IS NOT TRUE) f(fits)
 CROSS JOIN LATERAL (
       SELECT p.attempted_at, p.finalized_at,
              '_awa_stored:' || coalesce(p.route_shard, 0) || ':' || encode(p.route_key, 'hex')
                  AS ordering_key,
              CASE WHEN p.unique_key IS NOT NULL THEN
                  json_build_object('key', '_awa_stored:' || encode(p.unique_key, 'hex'))
              END AS unique_opts,
              p.concurrency_key, p.concurrency_limit) rare


-- name: export_edited
-- Returns the jobs in a range of ids whose arguments were edited.
-- index: batch_operation_blocks and job_changes primary keys
-- bound: the operations, and the range for each edit
-- params: after, upto
SELECT ARRAY(
    SELECT i.job_id
      FROM awa.batch_operations o, awa.items_between(o.id, %(after)s::bigint + 1, %(upto)s) i
     WHERE o.op_kind = 'edit_args' AND i.state = 'processed'
    UNION
    SELECT c.job_id FROM awa.job_changes c
     WHERE c.job_id > %(after)s AND c.job_id <= %(upto)s AND starts_with(c.change, 'edited'))
