-- name: overdue_deletions
-- Returns the places with completed jobs that should have been deleted, the oldest first, and what
-- keeps them. awa.overdue_slots describes the causes.
-- index: finished_jobs_completed; the indexes of awa.overdue_slots
-- bound: one job of each slot, and two with a row of their own
-- params: now (null: the clock)
-- Jobs may stay a sixth longer than their retention, and the leader needs time to delete them.
WITH retention AS (
    SELECT make_interval(secs => awa.retention_s('completed')) AS keep,
           coalesce(%(now)s::timestamptz, now()) AS now
), limits AS MATERIALIZED (
    SELECT r.keep, r.now - r.keep AS keep_from, g.grace,
           r.now - r.keep - r.keep / 6 - g.grace AS due_before
      FROM retention r, least(greatest(r.keep / 12, '15 seconds'), '15 minutes') g(grace)
), own_rows AS (
    (SELECT f.finalized_at AS oldest_at, f.xmax AS locked_by FROM awa.finished_jobs f
      WHERE f.state = 'completed' AND f.kept_until IS NULL
      ORDER BY f.kept_until, f.finalized_at LIMIT 1)
    UNION ALL
    -- A job with `keep` counts as if it had completed one retention period before that time.
    (SELECT greatest(f.finalized_at, f.kept_until - (SELECT keep FROM limits)), f.xmax
       FROM awa.finished_jobs f WHERE f.state = 'completed' AND f.kept_until IS NOT NULL
      ORDER BY f.kept_until LIMIT 1)
), overdue AS (
    SELECT s.*, NULL::xid AS locked_by
      FROM limits t, awa.overdue_slots(t.due_before, t.keep_from - t.grace) s
    UNION ALL
    SELECT r.oldest_at, NULL, NULL, NULL, NULL, NULL, r.locked_by
      FROM limits t, own_rows r WHERE r.oldest_at < t.due_before
)
SELECT extract(epoch FROM t.due_before - o.oldest_at)::float8 AS overdue_s,
       coalesce(o.cause, CASE WHEN a.pid IS NULL THEN 'unknown' ELSE 'lock' END) AS cause,
       o.queue, o.jobs, extract(epoch FROM o.newest_at - t.keep_from)::float8 AS expires_in_s,
       coalesce(o.pid, a.pid) AS pid,
       coalesce(nullif(a.application_name, ''), a.usename, a.backend_type) AS application, a.state
  FROM limits t CROSS JOIN overdue o
  LEFT JOIN pg_stat_activity a ON a.pid = o.pid OR a.backend_xid = o.locked_by
 ORDER BY o.oldest_at
