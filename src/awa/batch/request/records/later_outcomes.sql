-- name: pauses
-- Returns when these queues were paused.
-- index: queue_meta primary key
-- params: queues
SELECT m.queue, m.paused_at FROM awa.queue_meta m WHERE m.queue = ANY (%(queues)s)


-- name: since
-- Counts the jobs that an operation changed by what became of them, and failed ones by cause.
-- index: batch_operation_blocks, deferred_jobs and finished_jobs primary keys
-- bound: the items of the operation, the running jobs, and sample_max jobs of awa.job_places
-- params: id, sample_max, unretried (the fate of failed jobs without a newer error)
-- Jobs in lanes are slow to look up, so they are sampled. `weight` is the number of jobs that a
-- sampled one represents. Running jobs are too few for a sample. Those that a worker has claimed
-- beyond its slots count as waiting.
WITH changed AS MATERIALIZED (  -- of a rerun, the copies
    SELECT x.changed_id AS job_id, x.processed_at
      FROM awa.batch_operation_items x WHERE x.operation_id = %(id)s AND x.state = 'processed'
), claimed AS MATERIALIZED (
    SELECT k.*, row_number() OVER (PARTITION BY k.runtime_id, k.queue) AS position
      FROM (SELECT r.id, r.runtime_id, r.queue, i.processed_at
              -- A full join is never a nested loop.
              FROM awa.running_jobs r FULL JOIN changed i ON i.job_id = r.id OFFSET 0) k
     WHERE k.id IS NOT NULL AND k.processed_at IS NOT NULL
), placed AS MATERIALIZED (
    SELECT i.job_id, i.processed_at, coalesce(d.state, f.state) AS state,
           coalesce(d.errors, f.errors) -> -1 AS error, d.queue
      FROM changed i
      LEFT JOIN LATERAL (SELECT x.state, x.errors, x.queue FROM awa.deferred_jobs x
                          WHERE x.job_id = i.job_id OFFSET 0) d ON true
      LEFT JOIN LATERAL (SELECT x.state, x.errors FROM awa.finished_jobs x
                          WHERE x.job_id = i.job_id OFFSET 0) f ON true
     WHERE i.job_id NOT IN (SELECT c.id FROM claimed c)
), sample AS MATERIALIZED (
    SELECT p.job_id, p.processed_at FROM placed p WHERE p.state IS NULL
     ORDER BY hashint8(p.job_id) LIMIT %(sample_max)s
), jobs AS (
    SELECT p.job_id, p.processed_at, p.state, p.error, p.queue, 1 AS weight
      FROM placed p WHERE p.state IS NOT NULL
    UNION ALL
    SELECT c.id, c.processed_at,
           CASE c.position WHEN awa.within_slots(c.runtime_id, c.queue, c.position) THEN 'running'
                ELSE 'available' END, NULL, c.queue, 1
      FROM claimed c
    UNION ALL
    SELECT s.job_id, s.processed_at, j.state, j.errors -> -1, j.queue,
           (SELECT greatest(count(*) / %(sample_max)s::float8, 1) FROM placed WHERE state IS NULL)
      FROM sample s FULL JOIN (SELECT * FROM awa.job_places
                                WHERE id = ANY (ARRAY(SELECT job_id FROM sample)) OFFSET 0) j
        ON j.id = s.job_id
), fates AS (
    SELECT j.job_id, j.error, j.queue, j.weight,
           CASE WHEN j.state = 'failed' AND (j.error ->> 'at')::timestamptz <= j.processed_at
                     THEN %(unretried)s::text
                WHEN j.state IN ('running', 'completed', 'failed', 'cancelled') THEN j.state
                WHEN j.state IS NULL THEN 'deleted'
                WHEN (j.error ->> 'at')::timestamptz > j.processed_at THEN 'failed'
                ELSE 'waiting' END AS fate
      FROM jobs j
)
SELECT f.fate, CASE f.fate WHEN 'failed' THEN awa.error_fingerprint(f.error) END AS fingerprint,
       min(left(f.error ->> 'error', 300)) AS error, round(sum(f.weight))::bigint AS jobs,
       max(f.weight) = 1 AS exact,
       to_json((array_agg(json_build_array(left(f.error ->> 'error', 300), f.weight)
                          ORDER BY hashint8(f.job_id))
                FILTER (WHERE f.fate = 'failed'))[:1000]) AS messages,
       array_agg(DISTINCT f.queue) FILTER (
           WHERE f.fate = 'waiting' AND f.queue IN (SELECT queue FROM awa.queue_meta WHERE paused)
       ) AS paused
  FROM fates f
 GROUP BY 1, 2
 ORDER BY jobs DESC, 2
