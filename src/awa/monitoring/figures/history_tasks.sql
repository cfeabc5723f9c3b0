-- name: store_peaks
-- Stores numbers of waiting jobs in the current steps, unless a step has seen more.
-- index: backlog_history primary key
-- bound: one row for each queue and length of step
-- params: queues, waiting, is_truncated, steps_s, now (null: the database's clock)
INSERT INTO awa.backlog_history AS h (step_s, at, queue, waiting, is_truncated)
SELECT s.step_s, awa.history_step(s.step_s, coalesce(%(now)s::timestamptz, now())), q.queue,
       q.waiting, %(is_truncated)s
  FROM unnest(%(steps_s)s::int[]) s(step_s),
       unnest(%(queues)b::text[], %(waiting)s::bigint[]) q(queue, waiting)
    ON CONFLICT (step_s, at, queue) DO UPDATE
   SET waiting = greatest(h.waiting, excluded.waiting),
       is_truncated = h.is_truncated OR excluded.is_truncated
 WHERE excluded.waiting > h.waiting OR excluded.is_truncated > h.is_truncated


-- name: expire_history
-- Deletes the steps before each range, and returns the number of rows. Also deletes steps of the
-- future, which were stored before the clock was set back.
-- index: activity_history and backlog_history primary keys
-- bound: limit rows of each table
-- params: steps_s, keep_s (for each length of step), limit, now (null: the database's clock)
WITH expired AS MATERIALIZED (
    SELECT s.step_s, p.since, p.until
      FROM unnest(%(steps_s)s::int[], %(keep_s)s::int[]) s(step_s, keep_s),
           coalesce(%(now)s::timestamptz, now()) c(now),
           LATERAL (VALUES ('-infinity', c.now - make_interval(secs => s.keep_s)),
                           (c.now + interval '1 minute', 'infinity')) p(since, until)
), activity AS (
    DELETE FROM awa.activity_history d WHERE d.ctid = ANY (ARRAY(
        SELECT k.ctid FROM expired e, unnest('{all,queue,kind}'::text[]) s(scope), LATERAL (
               SELECT h.ctid FROM awa.activity_history h
                WHERE h.step_s = e.step_s AND h.scope = s.scope
                  AND h.at > e.since AND h.at < e.until ORDER BY h.at LIMIT %(limit)s) k
         LIMIT %(limit)s))
    RETURNING 1
), backlog AS (
    DELETE FROM awa.backlog_history d WHERE d.ctid = ANY (ARRAY(
        SELECT k.ctid FROM expired e, LATERAL (
               SELECT h.ctid FROM awa.backlog_history h
                WHERE h.step_s = e.step_s AND h.at > e.since AND h.at < e.until
                ORDER BY h.at LIMIT %(limit)s) k
         LIMIT %(limit)s))
    RETURNING 1
)
SELECT (SELECT count(*) FROM activity) + (SELECT count(*) FROM backlog) AS deleted
