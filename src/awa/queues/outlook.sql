-- name: controls
-- Returns for each queue its pause and own limits, the one that is reached (`held_by`), the starts
-- that its rate limit has left and when it allows more, the priorities that ageing has raised, and
-- whether claims apply rules to it, or workers have returned jobs that they don't know.
-- index: queue_meta primary key, lanes (queue, …), the indexes of awa.count_running and
--        awa.started_since
-- bound: the lanes of the queues; for a limited one, the running jobs and a binary search per lane
-- params: queues
WITH enforced AS MATERIALIZED (SELECT rule.queues FROM awa.enforced_rules rule)
SELECT q.queue, m.paused IS TRUE AS paused, m.max_running, m.rate_limit, m.rate_period_s,
       CASE WHEN m.max_running IS NOT NULL AND awa.count_running(l.lanes) >= m.max_running
            THEN 'max_running'
            WHEN started.jobs >= m.rate_limit THEN 'rate' END AS held_by,
       greatest(0, m.rate_limit - started.jobs) AS rate_room,
       m.rate_period_s - coalesce(extract(epoch FROM clock_timestamp() - started.oldest)::float8, 0)
           AS rate_renews_in_s,
       EXISTS (SELECT FROM awa.deferred_jobs job
                WHERE job.queue = q.queue AND job.unknown_until = job.run_at OFFSET 0)
           AS has_returned,
       coalesce(l.aged, '{}') AS aged,
       EXISTS (SELECT FROM enforced rule WHERE rule.queues IS NULL OR q.queue = ANY (rule.queues))
           AS has_rules
  FROM unnest(%(queues)b::text[]) q(queue)
  LEFT JOIN LATERAL (
       SELECT stored.paused, stored.rate_period_s,
              awa.own_share(stored.max_running, stored.running_divided_by) AS max_running,
              awa.own_share(stored.rate_limit, stored.rate_divided_by) AS rate_limit
         FROM awa.queue_meta stored WHERE stored.queue = q.queue OFFSET 0) m ON true
 CROSS JOIN LATERAL (
       SELECT array_agg(lane.lane_id) AS lanes,
              array_agg(lane.priority) FILTER (WHERE lane.effective_priority < lane.priority) AS aged
         FROM awa.lanes lane WHERE lane.queue = q.queue) l
  LEFT JOIN LATERAL (
       SELECT * FROM awa.started_since(
                         l.lanes, clock_timestamp() - make_interval(secs => m.rate_period_s))
        WHERE m.rate_limit IS NOT NULL OFFSET 0) started ON true


-- name: recent_activity
-- Returns for each queue and interval of the last seconds the sums from then until now, newest
-- first. `other` attempts include those whose job was returned as unknown.
-- index: activity primary key (scope, at, name)
-- bound: the statistics of this period
-- params: queues, since_s
SELECT a.name AS queue, covered.seconds,
       (sum(a.started) OVER newer)::bigint AS started, (sum(a.other) OVER newer)::bigint AS other,
       sum(a.run_ms) OVER newer / 1000 AS run_s,
       (sum(a.completed + a.failed + a.retried + a.cancelled + a.other) OVER newer)::bigint AS ended
  FROM (SELECT whole.at, (sum(whole.seconds) OVER (ORDER BY whole.at DESC))::float8 AS seconds
          FROM awa.activity whole
         WHERE whole.scope = 'all'
           AND whole.at > statement_timestamp() - make_interval(secs => %(since_s)s)) covered
  JOIN awa.activity a ON a.scope = 'queue' AND a.at = covered.at
 WHERE a.name IN (SELECT unnest(%(queues)b::text[]))
WINDOW newer AS (PARTITION BY a.name ORDER BY a.at DESC)
 ORDER BY a.at DESC


-- name: servers
-- Returns by queue the workers that name it and those that serve it among all queues,
-- whether the releases of all are paused, and the given kinds that none of them can run.
-- index: deferred_jobs (queue, kind, job_id) of returned jobs
-- bound: the live runtimes, times the queues and their kinds; the bound of awa.all_queues_workers
-- params: queues; kind_queues and kinds, which are pairs
WITH workers AS MATERIALIZED (
    SELECT t.id, t AS runtime, t.queues, t.kinds, awa.is_paused_runtime(t.id) AS is_paused
      FROM awa.runtimes t
     WHERE t.state = 'alive' AND 'worker' = ANY (t.roles)
       -- Without a leader, nobody declares a silent worker dead.
       AND (t.heartbeat_at > now() - interval '1 minute'
            OR EXISTS (SELECT FROM awa.leases l WHERE l.expires_at > now()))
), setups AS MATERIALIZED (
    SELECT DISTINCT ON (w.queues, w.kinds, (w.runtime).common_kinds, (w.runtime).all_queues_slots,
                        (w.runtime).except_queues) w.runtime, w.kinds
      FROM workers w
), serving AS (
    SELECT named.key AS queue, w.id, w.is_paused, true AS is_named
      FROM workers w, jsonb_object_keys(w.queues) named(key)
     WHERE named.key IN (SELECT unnest(%(queues)b::text[]))
    UNION ALL
    SELECT unnamed.queue, w.id, w.is_paused, false
      FROM awa.all_queues_workers(%(queues)b::text[]) unnamed
      JOIN workers w ON w.id = unnamed.runtime_id
), unknown AS (
    SELECT given.queue, array_agg(given.kind) AS kinds
      FROM unnest(%(kind_queues)b::text[], %(kinds)b::text[]) given(queue, kind)
     WHERE NOT EXISTS (
           SELECT FROM setups w
            WHERE awa.would_claim(w.runtime, given.queue, given.kind)
              -- A worker that hasn't listed its kinds may know any. Django's workers import a
              -- task by its path, so only a returned job shows that a path is unknown.
              AND CASE WHEN (given.kind = ANY (w.kinds)) IS NOT FALSE THEN true
                       WHEN strpos(given.kind, '.') > 0 THEN NOT EXISTS (
                           SELECT FROM awa.deferred_jobs d
                            WHERE d.queue = given.queue AND d.kind = given.kind
                              AND d.unknown_until = d.run_at OFFSET 0) END)
     GROUP BY given.queue
)
SELECT served.*, coalesce(unknown.kinds, '{}') AS unknown_kinds
  FROM (SELECT s.queue, bool_and(s.is_paused) AS is_release_paused,
               coalesce(array_agg(s.id) FILTER (WHERE s.is_named), '{}') AS naming,
               coalesce(array_agg(s.id) FILTER (WHERE NOT s.is_named), '{}') AS taking
          FROM serving s GROUP BY s.queue) served
  LEFT JOIN unknown USING (queue)


-- name: unclaimed_kinds
-- Returns by queue the kinds that the workers which serve all queues leave in their place.
-- bound: the bound of awa.unclaimed_kinds
-- params: queues
SELECT job.queue, array_agg(job.kind ORDER BY job.kind) AS kinds
  FROM awa.unclaimed_kinds(%(queues)b::text[]) job GROUP BY job.queue


-- name: worker_slots
-- Returns the slots of each live runtime. `max_workers` is null unless its queues compete for them.
-- bound: the live runtimes, times their queues
SELECT t.id, t.all_queues_slots, named.queues,
       CASE WHEN t.max_workers < named.slots THEN t.max_workers END AS max_workers
  FROM awa.runtimes t CROSS JOIN LATERAL (
       SELECT coalesce(jsonb_object_agg(q.key, slots), '{}') AS queues, sum(slots) AS slots
         FROM jsonb_each(t.queues) q,
              coalesce(CASE jsonb_typeof(q.value) WHEN 'number' THEN q.value::int END, 0) slots) named
 WHERE t.state = 'alive'


-- name: lane_sample
-- Returns a sample of the jobs in the lanes of some queues, grouped by what the rules will do with
-- them: the `priority` that they will have, and the `reason` why other jobs don't wait for them.
-- `is_before` and `is_job` compare a group's position with that of a job. `limited_s` is the least
-- time that rules with a rate need for the queue's jobs which they don't hold yet.
-- index: the indexes of awa.job_sample, awa.lane_waiting_by_id, awa.match_rules and awa.is_holding
-- bound: about `sample` rows, and a hundredth of that for each lane, times the enforced rules
-- params: queues, sample, job (an id, or null)
WITH job AS MATERIALIZED (
    SELECT w.id, w.kind, w.lane_id, w.lane_seq, lane.copy = awa.resume_copy() AS resumes,
           awa.due_since(w.created_at, w.run_at, w.ready_at) AS due_at
      FROM awa.lane_waiting_by_id w JOIN awa.lanes lane ON lane.lane_id = w.lane_id
     WHERE w.id = %(job)s::bigint AND lane.queue = ANY (%(queues)b::text[])
), sampled AS MATERIALIZED (
    SELECT j.id, j.kind, j.lane_id, j.lane_seq, j.weight, j.exact,
           awa.due_since(j.created_at, j.run_at, j.ready_at) AS due_at
      FROM awa.job_sample('{available}', %(queues)b::text[], NULL, %(sample)s::int) j
     WHERE j.lane_id IS NOT NULL AND j.id IS DISTINCT FROM %(job)s::bigint
    UNION ALL
    SELECT job.id, job.kind, job.lane_id, job.lane_seq, 1, true, job.due_at FROM job
), specs AS MATERIALIZED (
    SELECT rule.id, rule.action, awa.own_spec(rule.spec, rule.divided_by) AS spec
      FROM awa.active_rules rule
), matches AS MATERIALIZED (
    -- A job that costs more than the whole quota takes one period.
    SELECT lane.queue, m.rule_id, m.value_key, array_agg(m.job_id) AS ids,
           sum(part.weight * least(
               coalesce(awa.cost_at(rule.spec ->> 'cost', part.lane_id, m.lane_seq), 1),
               (rule.spec ->> 'rate_limit')::bigint)) AS cost
      FROM (SELECT s.lane_id, range_agg(int8range(s.lane_seq, s.lane_seq + 1)) AS seqs,
                   avg(s.weight) AS weight
              FROM sampled s WHERE EXISTS (SELECT FROM awa.enforced_rules) GROUP BY s.lane_id) part
      JOIN awa.lanes lane ON lane.lane_id = part.lane_id
     CROSS JOIN LATERAL awa.match_rules(part.lane_id, part.seqs, NULL) m
      JOIN specs rule ON rule.id = m.rule_id
     WHERE m.wins AND NOT m.has_turn GROUP BY 1, 2, 3
), effects AS MATERIALIZED (
    SELECT m.queue, m.ids, (rule.spec ->> 'priority')::smallint AS priority,
           (ceil(m.cost / (rule.spec ->> 'rate_limit')::bigint) - 1)
               * coalesce((rule.spec ->> 'rate_period_seconds')::float8, 1) AS limited_s,
           CASE WHEN rule.action = 'set_priority' OR rule.spec ->> 'queue' = m.queue THEN NULL
                WHEN traits.changes_jobs THEN 'leaving'
                WHEN rule.action = 'fair' THEN 'fair'
                -- Until a limit is reached, its jobs start in their order.
                WHEN rule.action <> 'limit' OR awa.is_holding(m.rule_id, m.value_key, m.queue)
                THEN 'held' END AS reason
      FROM matches m JOIN specs rule ON rule.id = m.rule_id
      JOIN awa.rule_actions traits ON traits.action = rule.action
), jobs AS (
    -- A union instead of a join, because the planner knows the size of neither side. If a fair
    -- rule and a limit apply to a job, "held" is the greater reason.
    SELECT part.id, max(part.kind) AS kind, max(part.lane_id) AS lane_id,
           max(part.lane_seq) AS lane_seq, max(part.weight) AS weight, bool_and(part.exact) AS exact,
           max(part.due_at) AS due_at, max(part.priority) AS priority, max(part.reason) AS reason
      FROM (SELECT s.*, NULL::smallint AS priority, NULL AS reason FROM sampled s
            UNION ALL
            SELECT unnest(e.ids), NULL, NULL, NULL, NULL, NULL, NULL, e.priority, e.reason
              FROM effects e) part
     GROUP BY part.id
)
SELECT lane.queue, coalesce(j.priority, lane.priority) AS priority, j.kind, j.reason,
       (j.id = job.id) IS TRUE AS is_job,
       -- A job that gets another priority goes to the end of its new lane.
       (j.priority IS NULL AND (lane.copy <> awa.resume_copy(), j.lane_seq)
                               < (NOT job.resumes, job.lane_seq)) IS TRUE AS is_before,
       sum(j.weight)::bigint AS jobs, bool_and(j.exact) AS exact, min(j.due_at) AS oldest,
       (SELECT max(e.limited_s) FROM effects e WHERE e.queue = lane.queue AND e.reason IS NULL)
           AS limited_s
  FROM jobs j JOIN awa.lanes lane ON lane.lane_id = j.lane_id LEFT JOIN job ON true
 GROUP BY 1, 2, 3, 4, 5, 6
