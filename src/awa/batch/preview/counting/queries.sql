-- name: preview_ineligible
-- Counts the matching jobs that aren't eligible, by state.
-- index: the indexes of {jobs}
-- bound: the jobs in the counted states; the caller sets a time limit
-- params: counted and eligible (states), letters (whether the kind changes dead letters), among
--         (ids; null: any), and the parameters of the filter
SELECT CASE WHEN j.state = ANY (%(eligible)s::text[]) AND NOT %(letters)s THEN 'dead_letter'
            ELSE j.state END AS state, count(*) AS jobs
  FROM {jobs} j
 WHERE j.state = ANY (%(counted)s::text[]) AND {filter}
   AND (j.state <> ALL (%(eligible)s::text[]) OR j.state = 'failed'
           AND %(letters)s <> EXISTS (SELECT FROM awa.dlq_entries q WHERE q.job_id = j.id))
   AND (%(among)s::int8multirange IS NULL OR j.id <@ %(among)s::int8multirange)
 GROUP BY j.state
 ORDER BY j.state


-- name: situation
-- Returns the time and the transaction's start, the key of plan tokens, whether there is a policy
-- or an operation that can change jobs, the {freeze} of all operations, and their latest {rate}.
-- index: batch_operations_order, and those of {freeze} and {rate}
-- params: the parameters of {rate}
SELECT clock_timestamp() AS now, now() AS began_at, awa.plan_key() AS secret,
       EXISTS (SELECT FROM awa.approval_policy()) AS has_policy,
       EXISTS (SELECT FROM awa.batch_operations o
                WHERE o.state IN ('pending', 'scanning', 'running', 'paused')) AS has_operations,
       (SELECT to_jsonb(h) FROM ({freeze}) h) AS "freeze", ({rate}) AS rate_per_s


-- name: has_long_history
-- Returns a row if some {lanes} have more than max_rows rows.
-- index: ready_entries (lane_id, lane_seq)
-- bound: max_rows
-- params: max_rows, and the parameters of the filter
SELECT true AS is_long FROM awa.ready_entries r
 WHERE r.lane_id = ANY (ARRAY(SELECT j.lane_id FROM awa.lanes j WHERE {lanes}))
OFFSET %(max_rows)s LIMIT 1


-- name: groups
-- Counts the jobs in groups that are alike before and after the change, with the range of their
-- times. `new_timing` is null if they won't run. {hints} has a bit for each group of cases.
-- {gone_ids} lists the first jobs of an undo that no longer wait.
-- index: the indexes of {jobs}
-- bound: the backlog
-- params: the parameters of the filter and of the kind
SELECT g.queue, g.kind, g.state, g.priority, g.hints, g.why_not, g.stays, g.new_queue, g.jobs,
       g.last_id, g.gone_ids, nullif(g.since, '-infinity') AS since,
       CASE WHEN g.state IN ('completed', 'failed', 'cancelled') THEN 'ended'
            WHEN g.state = 'running' THEN 'running'
            WHEN g.state = 'waiting_external' OR g.is_later AND g.awaits THEN 'waiting'
            WHEN g.is_later THEN 'later' ELSE 'now' END AS timing,
       CASE WHEN g.new_state IN ('completed', 'failed', 'cancelled', 'gone') THEN NULL
            WHEN g.new_state = 'waiting_external'
                 OR g.new_state = 'scheduled' AND g.will_be_later AND g.awaits THEN 'waiting'
            WHEN g.will_be_later THEN 'later' ELSE 'now' END AS new_timing,
       awa.readable_time(g.first_at) AS first_at, awa.readable_time(g.last_at) AS last_at,
       awa.readable_time(greatest(g.new_first_at, now())) AS new_first_at,
       awa.readable_time(greatest(g.new_last_at, now())
                         + make_interval(secs => coalesce(g.spread_s, 0))) AS new_last_at
  FROM (SELECT j.queue, j.kind, j.state, j.priority, {hints} AS hints, {why_not} AS why_not,
               CASE WHEN {unchanged} THEN 'noop' ELSE {skip_reason} END AS stays,
               n.queue AS new_queue, n.state AS new_state, n.spread_s, t.is_later,
               n.spread_s > 0 OR (t.is_later OR n.run_at <> j.run_at) AND n.run_at > now()
                   AS will_be_later,
               t.is_later AND j.metadata ? '_awa_awaits' AS awaits,
               count(*) AS jobs, max(j.id) AS last_id, {gone_ids} AS gone_ids,
               max({since}) AS since, min(j.at) AS first_at, max(j.at) AS last_at,
               min(n.run_at) AS new_first_at, max(n.run_at) AS new_last_at
          FROM (SELECT j.*, coalesce({ended_at}, j.run_at) AS at
                  FROM {jobs} j WHERE {filter} OFFSET 0) j
         CROSS JOIN LATERAL (SELECT {after}) n
         -- An available job can be newer than this transaction's now().
         CROSS JOIN LATERAL (SELECT j.state <> 'available' AND j.run_at > now()) t(is_later)
         GROUP BY 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13) g


-- name: sample_values
-- Returns the values of a sample's jobs before and after the change. A job that has ended has no
-- due time, and one that stays due keeps its time.
-- index: the indexes of awa.job_places and awa.keys_of_job
-- params: sampled (by job id, the `before` that an undo restores), and the parameters of the kind
SELECT j.id, j.kind, j.queue, j.state, j.priority, j.tags, j.max_attempts, j.concurrency_limit,
       n.kind AS new_kind, n.queue AS new_queue, n.priority AS new_priority, n.tags AS new_tags,
       n.max_attempts AS new_max_attempts, n.concurrency_limit AS new_concurrency_limit,
       CASE WHEN n.state = 'gone' THEN 'deleted'
            WHEN n.state = 'available' AND n.state <> j.state
                 AND (n.run_at > now() OR n.spread_s > 0) THEN 'scheduled'
            ELSE n.state END AS new_state,
       awa.readable_time(t.due_at) AS run_at,
       awa.readable_time(CASE WHEN greatest(n.run_at, now()) = greatest(t.due_at, now())
                                   OR n.state IN ('completed', 'failed', 'cancelled', 'gone')
                              THEN t.due_at ELSE n.run_at END) AS new_run_at
  FROM jsonb_each(%(sampled)s) s
 CROSS JOIN LATERAL (SELECT x.*, s.value AS before, k.concurrency_limit
                       FROM awa.job_places x
                       LEFT JOIN LATERAL (SELECT p.* FROM awa.waiting_places p
                                           WHERE p.id = x.id OFFSET 0) w ON true
                       LEFT JOIN awa.keys_of_job(x.id, w.lane_id, w.lane_seq, w.slot) k ON true
                      WHERE x.id = s.key::bigint OFFSET 0) j
 CROSS JOIN LATERAL (SELECT {after}) n
 CROSS JOIN LATERAL (SELECT CASE WHEN j.finalized_at IS NULL THEN j.run_at END) t(due_at)


-- name: queues
-- Returns all settings of these queues, and the kinds that each of their workers knows.
-- index: queue_meta primary key
-- bound: the live runtimes for each queue
-- params: names
SELECT q.name, m.*,
       (SELECT coalesce(jsonb_agg(w), '[]') FROM awa.queue_workers(q.name) w) AS workers
  FROM unnest(%(names)s::text[]) q(name) LEFT JOIN awa.queue_meta m ON m.queue = q.name


-- name: oldest
-- Returns the ids of the oldest matching jobs, as a multirange.
-- index: the indexes of {jobs}
-- bound: the matching jobs
-- params: max_jobs, and the parameters of the filter
SELECT coalesce(range_agg(int8range(k.id, k.id + 1)), int8multirange())::text AS ids
  FROM (SELECT j.id FROM {jobs} j WHERE {filter} ORDER BY j.id LIMIT %(max_jobs)s) k
