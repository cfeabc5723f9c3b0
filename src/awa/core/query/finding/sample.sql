-- name: estimate
-- Returns estimated numbers of jobs: all of them (`population`), those that match (`jobs`), and the
-- matching rows of the sample (`hits`). lane_id is null outside the lanes.
-- index: the indexes of awa.job_sample
-- bound: `sample` rows for each state
-- params: states, sample, and the parameters of query/count_backlog
SELECT k.state, k.queue, k.priority, k.kind, k.lane_id, bool_and(k.exact) AS exact,
       sum(k.weight)::bigint AS population, count(*) FILTER (WHERE k.hit) AS hits,
       coalesce(sum(k.weight) FILTER (WHERE k.hit), 0)::bigint AS jobs,
       min(awa.due_since(k.created_at, k.run_at, k.ready_at)) AS oldest
  FROM (SELECT j.*, {rows} AS hit FROM ({sampled_jobs}) j OFFSET 0) k
 GROUP BY 1, 2, 3, 4, 5


-- name: estimate_completed
-- Returns the number of matching completed jobs, the matching rows of the sample (`hits`), the
-- number of all completed jobs (`stored`), and whether all were read.
-- index: the indexes of awa.completed_sample; finished_jobs (finalized_at) of completed jobs
-- bound: about `sample` rows in lanes, and as many in finished_jobs
-- params: sample, and the parameters of query/count_backlog
SELECT coalesce(sum(k.weight) FILTER (WHERE k.hit), 0)::bigint AS jobs,
       count(*) FILTER (WHERE k.hit AND k.weight IS NOT NULL) AS hits,
       coalesce(sum(k.weight), 0)::bigint AS stored,
       count(*) = count(*) FILTER (WHERE k.weight = 1) AS exact
  FROM (SELECT j.weight, {places} AND {rows} AS hit FROM ({sampled_completed}) j OFFSET 0) k


-- name: sampled_jobs
-- Returns awa.job_sample with the columns that filters read. Unused ones aren't looked up.
SELECT s.*, NULL::uuid AS runtime_id, coalesce(
           (SELECT r.metadata FROM awa.ready_entries r
             WHERE r.lane_id = s.lane_id AND r.lane_seq = s.lane_seq LIMIT 1),
           (SELECT d.metadata FROM awa.deferred_jobs d WHERE d.job_id = s.id),
           (SELECT f.metadata FROM awa.finished_jobs f WHERE f.job_id = s.id)) AS metadata
  FROM awa.job_sample(%(states)b::text[], %(lane_queues)b::text[], %(lane_priority)s::smallint,
                      %(sample)s::int) s


-- name: sampled_completed
-- Returns a sample of the completed jobs in lanes and in finished_jobs, with the columns that
-- filters read. If jobs may have been left out, there is also a row of nulls.
-- params: sample. {places} is the part of the filter that depends only on the lane.
WITH pages AS MATERIALIZED (
    SELECT CASE WHEN EXISTS (SELECT FROM awa.finished_jobs WHERE state = 'completed'
                             OFFSET %(sample)s)
                THEN awa.sample_share('awa.finished_jobs', %(sample)s::int) ELSE 1 END AS share
)
SELECT k.*, 'completed' AS state, NULL::uuid AS runtime_id,
       CASE WHEN k.lane_id IS NULL
            THEN (SELECT f.metadata FROM awa.finished_jobs f WHERE f.job_id = k.id)
            ELSE (SELECT r.metadata FROM awa.ready_entries r WHERE r.job_id = k.id
                   ORDER BY r.lane_seq DESC LIMIT 1) END AS metadata
  FROM (SELECT c.*, l.queue, l.priority
          FROM awa.completed_sample(ARRAY(SELECT j.lane_id FROM awa.lanes j WHERE {places}),
                                    %(sample)s::int) c
          LEFT JOIN awa.lanes l ON l.lane_id = c.lane_id
        UNION ALL
        SELECT f.job_id, f.kind, NULL, f.attempt, f.args, coalesce(f.tags, '{{}}'),
               coalesce(f.errors, '[]'), coalesce(f.run_at, f.created_at), f.created_at,
               f.finalized_at, f.weight, f.queue, f.priority
          FROM pages p CROSS JOIN LATERAL (
               SELECT *, 1::float8 AS weight FROM awa.finished_jobs
                WHERE p.share = 1 AND state = 'completed'
               UNION ALL
               SELECT e.*, s.weight
                 FROM awa.sample_pages('awa.finished_jobs', p.share) s CROSS JOIN LATERAL (
                      SELECT * FROM awa.finished_jobs
                       WHERE ctid >= s.first AND ctid < s.past OFFSET 0) e
                WHERE p.share < 1 AND e.state = 'completed' OFFSET 0) f
        UNION ALL
        SELECT NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL
          FROM pages WHERE share < 1) k


-- name: causes
-- Returns jobs whose last attempt failed, by cause, queue, kind and state. Dead letters have the
-- state `dead`. Available jobs are retryable ones that have become due.
-- index: the indexes of awa.job_sample; then one look-up by id for each error
-- bound: `sample` rows for each state, of which about errors_max errors are read
-- params: queues and kind (null: all), sample, errors_max
-- Each combination of queue, kind and state gets the same share of errors_max, so that a large
-- incident doesn't hide a small one.
WITH failing AS MATERIALIZED (
    SELECT j.id, j.queue, j.kind, j.state, j.lane_id, j.lane_seq, j.weight, j.exact,
           row_number() OVER (peer ORDER BY hashint8(j.id)) AS place, count(*) OVER peer AS peers
      FROM awa.job_sample('{available,retryable,failed}', %(queues)b::text[], NULL,
                          %(sample)s::int) j
     WHERE (j.attempt > 0 OR j.state <> 'available')
       AND (%(kind)s::text IS NULL OR j.kind = %(kind)s)
    WINDOW peer AS (PARTITION BY j.queue, j.kind, j.state)
), share AS MATERIALIZED (
    SELECT %(errors_max)s / greatest(1, count(*)) + 1 AS quota FROM failing WHERE place = 1
), picked AS MATERIALIZED (
    SELECT f.queue, f.kind, f.weight * greatest(1, f.peers::float8 / q.quota) AS weight,
           f.exact AND f.peers <= q.quota AS exact, e.last ->> 'kind' AS error_kind,
           left(e.last ->> 'error', 300) AS error, (e.last ->> 'at')::timestamptz AS last_at,
           -- Earlier attempts may have failed with other numbers or quoted values.
           (jsonb_path_query_first(
               e.errors, '$[*] ? (@.error == $last.error
                                  || @.kind == $last.kind && @.error starts with $start).at',
               jsonb_build_object('last', e.last - 'traceback', 'start',
                                  substring(left(e.last ->> 'error', 60), '^[^0-9"'']*')))
            #>> '{}')::timestamptz AS first_at,
           coalesce((SELECT 'dead' FROM awa.dlq_entries d WHERE d.job_id = f.id), f.state) AS state
      FROM share q JOIN failing f ON f.place <= q.quota
     CROSS JOIN LATERAL (
           SELECT k.errors, k.errors -> -1 AS last
             FROM (SELECT CASE
                   WHEN f.lane_id IS NOT NULL THEN (
                        SELECT r.errors FROM awa.ready_entries r
                         WHERE r.lane_id = f.lane_id AND r.lane_seq = f.lane_seq LIMIT 1)
                   WHEN f.state = 'failed' THEN (
                        SELECT x.errors FROM awa.finished_jobs x WHERE x.job_id = f.id)
                   ELSE (SELECT d.errors FROM awa.deferred_jobs d WHERE d.job_id = f.id)
                   END AS errors OFFSET 0) k OFFSET 0) e
     WHERE e.last IS NOT NULL
)
SELECT awa.error_fingerprint(jsonb_build_object('kind', k.error_kind, 'error', k.error))
           AS fingerprint,
       k.queue, k.kind, k.state, min(k.error_kind) AS error_kind,
       (array_agg(k.error ORDER BY k.last_at DESC))[1] AS error, sum(k.jobs)::bigint AS jobs,
       bool_and(k.exact) AS exact, min(k.since) AS since, max(k.last_at) AS last_at,
       json_agg(k.messages) AS messages,
       extract(epoch FROM clock_timestamp() - max(k.last_at))::float8 AS quiet_s
  -- Normalising is slow, so messages that differ only in their digits are normalised once.
  FROM (SELECT p.queue, p.kind, p.state, p.error_kind, max(p.error) AS error, sum(p.weight) AS jobs,
               bool_and(p.exact) AS exact, min(least(p.first_at, p.last_at)) AS since,
               max(p.last_at) AS last_at, json_agg(json_build_array(p.error, p.weight)) AS messages
          FROM picked p
         GROUP BY 1, 2, 3, 4, translate(p.error, '123456789', '000000000')) k
 GROUP BY 1, 2, 3, 4


-- name: example_error
-- Returns the errors of the given jobs that have this fingerprint.
-- bound: one call of awa.find_job for each id, and the job's last 25 errors
-- params: ids, fingerprint
SELECT e.error ->> 'kind' AS error_kind, left(e.error ->> 'error', 300) AS error
  FROM unnest(%(ids)b::bigint[]) u(id)
 CROSS JOIN LATERAL awa.find_job(u.id) j
 CROSS JOIN LATERAL jsonb_path_query(j.errors, '$[last - 24 to last]') e(error)
 WHERE awa.error_fingerprint(e.error) = %(fingerprint)s
 LIMIT 300
