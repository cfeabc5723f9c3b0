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


-- name: dominating_tag
-- Returns the tag such as tenant:acme with the largest share of a queue's available jobs, if that
-- is at least `share` and the backlog or the newest jobs have other tags of the same name.
-- index: the indexes of awa.job_sample; ready_entries (lane_id, lane_seq)
-- bound: `sample` rows of the backlog, and of each lane
-- params: queue, sample, share
WITH jobs AS MATERIALIZED (
    SELECT j.id, j.tags, j.weight / sum(j.weight) OVER () AS share
      FROM awa.job_sample('{available}', ARRAY[%(queue)s::text], NULL, %(sample)s::int) j
    UNION ALL
    SELECT NULL, r.tags, 0 FROM awa.lanes l CROSS JOIN LATERAL (
           SELECT e.tags FROM awa.lane_rows e WHERE e.lane_id = l.lane_id
            ORDER BY e.lane_seq DESC LIMIT %(sample)s) r
     WHERE l.queue = %(queue)s
)
SELECT t.tag, least(t.share, 1)::float8 AS share, t.job_id
  FROM (SELECT tag, sum(j.share) AS share, max(j.id) AS job_id,
               count(*) OVER (PARTITION BY split_part(tag, ':', 1)) AS siblings
          FROM jobs j, unnest(j.tags) tag WHERE tag ~ '^[^:]+:.' GROUP BY tag) t
 WHERE t.share >= %(share)s AND t.siblings > 1
 ORDER BY t.share DESC, t.tag LIMIT 1
