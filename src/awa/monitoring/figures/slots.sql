-- name: busy_slots
-- Returns the running jobs by queue, without those that workers have claimed ahead.
-- index: the indexes of awa.running_jobs
-- bound: max_rows
-- params: max_rows
SELECT k.queue, sum(k.jobs)::bigint AS jobs
  FROM (SELECT r.queue, awa.within_slots(r.runtime_id, r.queue, count(*)) AS jobs
          FROM (SELECT j.queue, j.runtime_id FROM awa.running_jobs j LIMIT %(max_rows)s) r
         GROUP BY r.queue, r.runtime_id) k
 GROUP BY k.queue


-- name: limited_jobs
-- Returns the waiting jobs that limit rules cover, by queue, rule and value: those that are held,
-- those among the `examined` first jobs of the queue's lanes, and the value's running jobs.
-- A quota is returned as the number of jobs with the average cost of the first jobs.
-- index: the indexes of awa.waiting_positions, awa.rule_verdicts and awa.running_under;
--        deferred_jobs_held
-- bound: lane_rows jobs of each lane, and max_rows held jobs of each rule; nothing without limits
-- params: lane_rows, max_rows
WITH limits AS MATERIALIZED (
    SELECT r.id, awa.own_spec(r.spec, r.divided_by) AS spec, r.queues,
           awa.running_under(r.id) AS open
      FROM awa.active_rules r
     WHERE r.action = 'limit' AND NOT awa.observes(r.spec)
), lanes AS MATERIALIZED (
    SELECT l.queue, l.lane_id, (awa.waiting_positions(l.lane_id, 0, %(lane_rows)s::int)).seqs
      FROM awa.lanes l
     WHERE EXISTS (SELECT FROM limits r WHERE r.queues IS NULL OR l.queue = ANY (r.queues))
), waiting AS (
    SELECT k.queue, k.id, k.key, count(*) FILTER (WHERE k.is_held) AS held,
           count(*) FILTER (WHERE NOT k.is_held) AS in_lanes, avg(k.cost) AS cost
      FROM ((SELECT DISTINCT ON (v.job_id) l.queue, v.rule_id, coalesce(v.value_key, 0), false,
                    awa.cost_at((SELECT r.spec ->> 'cost' FROM limits r WHERE r.id = v.rule_id),
                                l.lane_id, v.lane_seq)
               FROM lanes l,
                    awa.rule_verdicts(l.lane_id, l.seqs, NULL, ARRAY(SELECT id FROM limits)) v
              WHERE v.verdict ORDER BY v.job_id, v.created_at)
            UNION ALL
            SELECT d.queue, r.id, coalesce(d.held_key, 0), true, d.cost
              FROM limits r CROSS JOIN LATERAL (
                   SELECT x.queue, x.held_key,
                          CASE WHEN r.spec ? 'cost'
                                AND row_number() OVER (ORDER BY x.queue) <= %(lane_rows)s
                               THEN awa.job_cost(r.spec ->> 'cost', x.tags, x.args, x.metadata,
                                                 x.created_at) END AS cost
                     FROM awa.deferred_jobs x WHERE x.held_by = r.id
                    ORDER BY x.queue LIMIT %(max_rows)s) d) k(queue, id, key, is_held, cost)
     GROUP BY 1, 2, 3
), running AS (
    SELECT r.id, coalesce(a.value_key, 0) AS key, count(*) AS jobs
      FROM limits r JOIN awa.rule_attempts a ON a.rule_id = r.id AND r.open @> a.lane_seq
     GROUP BY 1, 2
)
SELECT w.queue, w.held, w.in_lanes, coalesce(n.jobs, 0) AS running, e.examined,
       (r.spec ->> 'max_running')::bigint AS max_running,
       ceil((r.spec ->> 'rate_limit')::bigint / coalesce(
           nullif(coalesce(w.cost, avg(w.cost) OVER (PARTITION BY w.id)), 0), 1))::float8
           AS rate_limit,
       (r.spec ->> 'rate_period_seconds')::float8 AS rate_period_s
  FROM waiting w JOIN limits r USING (id) LEFT JOIN running n USING (id, key)
  LEFT JOIN (SELECT l.queue, sum(awa.positions_in(l.seqs))::bigint AS examined FROM lanes l
              GROUP BY l.queue) e USING (queue)


-- name: queue_limits
-- Returns the queues that are paused or limited.
-- bound: queue_meta, a small table
SELECT m.queue, m.paused, awa.own_share(m.max_running, m.running_divided_by) AS max_running,
       awa.own_share(m.rate_limit, m.rate_divided_by) AS rate_limit, m.rate_period_s
  FROM awa.queue_meta m
 WHERE m.paused OR m.max_running IS NOT NULL OR m.rate_limit IS NOT NULL
