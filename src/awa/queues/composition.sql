-- name: composition
-- Returns the most common kinds and tags among the available jobs of a queue, and among its newest
-- jobs, with their shares and one of their jobs.
-- index: the indexes of awa.job_sample; ready_entries (lane_id, lane_seq), deferred_jobs (queue,
--        job_id)
-- bound: `sample` rows of the backlog, of each lane and of the deferred jobs
-- params: queue, sample, window_s (the greatest age of a new job), shown (names in each group)
WITH newest AS (
    SELECT DISTINCT ON (k.job_id) k.job_id, k.kind, k.tags
      FROM (SELECT r.* FROM awa.lanes l CROSS JOIN LATERAL (
                   SELECT e.job_id, e.kind, e.tags, e.created_at FROM awa.lane_rows e
                    WHERE e.lane_id = l.lane_id ORDER BY e.lane_seq DESC LIMIT %(sample)s) r
             WHERE l.queue = %(queue)s
            UNION ALL
            (SELECT d.job_id, d.kind, d.tags, d.created_at FROM awa.deferred_jobs d
              WHERE d.queue = %(queue)s ORDER BY d.job_id DESC LIMIT %(sample)s)) k
     WHERE k.created_at > now() - make_interval(secs => %(window_s)s)
     ORDER BY k.job_id DESC LIMIT %(sample)s
), jobs AS MATERIALIZED (
    SELECT k.*, k.weight / sum(k.weight) OVER (PARTITION BY k.part) AS share
      FROM (SELECT 'backlog' AS part, j.id, j.kind, j.tags, j.weight
              FROM awa.job_sample('{available}', ARRAY[%(queue)s::text], NULL, %(sample)s::int) j
            UNION ALL
            SELECT 'arrivals', n.job_id, n.kind, n.tags, 1 FROM newest n) k
), named AS (
    SELECT j.part, n.by, n.name, sum(j.share) AS share, max(j.id) AS job_id,
           row_number() OVER (PARTITION BY j.part, n.by ORDER BY sum(j.share) DESC, n.name) AS place
      FROM jobs j
     CROSS JOIN LATERAL (SELECT 'kind', j.kind UNION ALL SELECT 'tag', unnest(j.tags)) n(by, name)
     GROUP BY j.part, n.by, n.name
)
SELECT part, by, name, least(share, 1) AS share, job_id
  FROM named WHERE place <= %(shown)s ORDER BY place


-- name: dominating_values
-- Returns the values of tags and of the scope that have at least `share` of the jobs in a queue's
-- lanes, if the backlog or the newest jobs have other values for the same `per`. Jobs that are held
-- or wait for a key are left out, because no other job waits behind them. The scope has the keys
-- that any of the jobs declares, so that it covers older jobs too.
-- index: the indexes of awa.job_sample; ready_entries (lane_id, lane_seq)
-- bound: `sample` rows of the backlog, and of each lane; `depth` levels of each context
-- params: queue, sample, share, depth, in_line (the jobs that wait for nothing but a slot)
WITH RECURSIVE jobs AS MATERIALIZED (
    SELECT j.id, j.tags, j.weight,
           (SELECT e.metadata FROM awa.lane_rows e
             WHERE e.lane_id = j.lane_id AND e.lane_seq = j.lane_seq LIMIT 1) AS metadata
      FROM awa.job_sample('{available}', ARRAY[%(queue)s::text], NULL, %(sample)s::int) j
     WHERE j.lane_id IS NOT NULL
    UNION ALL
    SELECT NULL, r.tags, 0, r.metadata FROM awa.lanes l CROSS JOIN LATERAL (
           SELECT e.lane_seq, e.tags, e.metadata FROM awa.lane_rows e WHERE e.lane_id = l.lane_id
            ORDER BY e.lane_seq DESC LIMIT %(sample)s) r
     WHERE l.queue = %(queue)s
       -- Nobody waits behind the flood with a job that a rule has set aside.
       AND (r.lane_seq <@ awa.dead_between(l.lane_id, r.lane_seq, r.lane_seq)) IS NOT TRUE
), declared AS MATERIALIZED (
    SELECT coalesce(jsonb_agg(DISTINCT key), '[]') AS keys
      FROM jobs j, jsonb_path_query(j.metadata, '$._awa_scope[*] ? (@.type() == "string")') key
), parts AS (
    SELECT max(j.id) AS id, sum(j.weight) AS weight, NULL AS path,
           awa.context_values(j.metadata, d.keys) AS part, 0 AS depth
      FROM jobs j, declared d GROUP BY part
    UNION ALL
    SELECT p.id, p.weight, concat_ws('.', p.path, field.key), field.value, p.depth + 1
      FROM parts p, jsonb_each(p.part) field
     WHERE jsonb_typeof(p.part) = 'object' AND p.depth < %(depth)s
), named AS (
    SELECT p.id, p.weight, 'context:' || p.path AS per, awa.list_key(p.part) AS value FROM parts p
    UNION ALL
    SELECT j.id, j.weight, 'tag:' || split_part(tag, ':', 1), substr(tag, strpos(tag, ':') + 1)
      FROM jobs j, unnest(j.tags) tag WHERE tag ~ '^[^:]+:.'
)
SELECT v.per, v.value, least(v.jobs / backlog.jobs, 1)::float8 AS share, v.job_id
  FROM (SELECT n.per, n.value, sum(n.weight) AS jobs, max(n.id) AS job_id,
               count(*) OVER (PARTITION BY n.per) AS siblings
          FROM named n WHERE n.per IS NOT NULL AND n.value IS NOT NULL GROUP BY 1, 2) v,
       (SELECT sum(j.weight) AS jobs FROM jobs j) backlog
 WHERE v.jobs >= %(share)s * backlog.jobs AND v.siblings > 1
   -- Otherwise the value may be that of jobs which a rule holds, but hasn't set aside yet.
   AND %(in_line)s::bigint > (1 - %(share)s::float8) * backlog.jobs
 ORDER BY round((v.jobs / backlog.jobs)::numeric, 6) DESC, v.siblings, v.per, v.value
