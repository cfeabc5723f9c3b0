-- name: history_hour
-- Returns the recorded intervals of a period, each with the start of its step.
-- index: activity primary key (scope, at, name)
-- bound: two rows for each interval of the period
-- params: step_s, first (the start of a step), scope, name
-- A queue or kind has no row for an interval in which it was idle, but the interval still counts.
SELECT awa.history_step(%(step_s)s, awa.counted_at(i.at, i.seconds)) AS at, i.seconds,
       a.arrived, a.started, a.completed, a.failed, a.retried, a.pickup
  FROM awa.activity i
  LEFT JOIN LATERAL (SELECT * FROM awa.activity n
                      WHERE n.scope = %(scope)s AND n.at = i.at AND n.name = %(name)s LIMIT 1) a
         ON true
 WHERE i.scope = 'all' AND i.at >= %(first)s


-- name: history_steps
-- Returns the recorded steps of a period, with the same columns as history_hour.
-- index: activity_history primary key
-- bound: two rows for each step
-- params: step_s, first, last (the starts of steps), scope, name
SELECT i.at, i.seconds, a.arrived, a.started, a.completed, a.failed, a.retried, a.pickup
  FROM awa.activity_history i
  LEFT JOIN LATERAL (SELECT * FROM awa.activity_history n
                      WHERE n.step_s = i.step_s AND n.scope = %(scope)s AND n.at = i.at
                        AND n.name = %(name)s LIMIT 1) a ON true
 WHERE i.step_s = %(step_s)s AND i.scope = 'all' AND i.at BETWEEN %(first)s AND %(last)s


-- name: history_backlog
-- Returns the most waiting jobs of each step in which the leader counted them (null: unknown).
-- index: backlog_history primary key
-- bound: two rows for each step
-- params: step_s, first, last (the starts of steps), name (of a queue, '': all)
SELECT s.at, coalesce((SELECT q.waiting FROM awa.backlog_history q
                        WHERE q.step_s = %(step_s)s AND q.at = s.at AND q.queue = %(name)s),
                      CASE WHEN NOT total.is_truncated THEN 0 END) AS waiting
  FROM generate_series(%(first)s::timestamptz, %(last)s, make_interval(secs => %(step_s)s)) s(at)
 CROSS JOIN LATERAL (SELECT b.is_truncated FROM awa.backlog_history b
                      WHERE b.step_s = %(step_s)s AND b.at = s.at AND b.queue = '' LIMIT 1) total


-- name: history_hour_kinds
-- Returns the totals of each kind, from the recorded intervals of a period.
-- index: activity primary key (scope, at, name)
-- bound: the kinds of each interval of the period
-- params: first (the start of a step)
SELECT a.name, sum(a.completed)::bigint AS completed, sum(a.failed + a.retried)::bigint AS failed,
       sum(coalesce(a.run_ms, awa.histogram_total_ms(a.run))) / 1000 AS run_s
  FROM awa.activity a
 WHERE a.scope = 'kind' AND a.at >= %(first)s
   AND awa.counted_at(a.at, a.seconds) >= %(first)s
 GROUP BY a.name


-- name: history_steps_kinds
-- Returns the totals of each kind, from the steps of a period.
-- index: activity_history primary key
-- bound: the kinds of each step
-- params: step_s, first, last (the starts of steps)
SELECT a.name, sum(a.completed)::bigint AS completed, sum(a.failed + a.retried)::bigint AS failed,
       sum(a.run_ms) / 1000 AS run_s
  FROM awa.activity_history a
 WHERE a.step_s = %(step_s)s AND a.scope = 'kind' AND a.at BETWEEN %(first)s AND %(last)s
 GROUP BY a.name
