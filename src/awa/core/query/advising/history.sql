-- name: history
-- Returns when the oldest jobs ended: completed ones, those with `keep`, and failed ones.
-- index: finished_jobs_completed, finished_jobs_failed_at; the indexes of awa.lanes_completed_since
-- bound: one row of each; for `keep`, the 1,000 oldest ended jobs and the 1,000 that expire first
SELECT least(awa.lanes_completed_since(),
             (SELECT f.finalized_at FROM awa.finished_jobs f
               WHERE f.state = 'completed' AND f.kept_until IS NULL
               ORDER BY f.kept_until, f.finalized_at LIMIT 1)) AS completed,
       (SELECT min(k.finalized_at)
          FROM ((SELECT f.finalized_at FROM awa.finished_jobs f
                  WHERE f.state = 'completed' AND f.kept_until IS NOT NULL
                  ORDER BY f.kept_until LIMIT 1000)
                UNION ALL
                SELECT o.finalized_at
                  FROM (SELECT f.finalized_at, f.kept_until FROM awa.finished_jobs f
                         ORDER BY f.finalized_at LIMIT 1000) o
                 WHERE o.kept_until IS NOT NULL) k) AS kept,
       (SELECT min(f.finalized_at) FROM awa.finished_jobs f WHERE f.state = 'failed') AS failed,
       clock_timestamp() AS now


-- name: states
-- Counts the matching jobs by state.
-- bound: the whole store; the caller sets a time limit
SELECT j.state::text, count(*) AS jobs FROM {jobs} j WHERE {filter} GROUP BY j.state


-- name: has_kept_jobs
-- Returns whether a completed job has `keep`. The statistics forget it with its ring slot.
-- index: finished_jobs_completed
SELECT EXISTS (SELECT FROM awa.finished_jobs f
                WHERE f.state = 'completed' AND f.kept_until IS NOT NULL)


-- name: known_releases
-- Returns the releases that workers have reported, latest first.
-- bound: the releases; returns max_rows
-- params: max_rows, name (comes first, if it is known)
SELECT r.release AS name FROM awa.releases r WHERE r.deployed_at IS NOT NULL
 ORDER BY r.release = %(name)s DESC, r.deployed_at DESC LIMIT %(max_rows)s


-- name: has_deleted_since
-- Returns whether retention has reached the jobs that completed at a time.
-- bound: one row
SELECT EXISTS (SELECT FROM awa.retention_horizon h WHERE h.deleted_upto >= %(at)s)


-- name: coverage
-- Returns the times up to which retention deletes completed jobs and the other ended ones. Each is
-- null if it is before `since`.
-- bound: one row, and the migrations
-- params: since (null: the installation of Awa), retention (the name of the others' period)
SELECT (SELECT h.deleted_upto FROM awa.retention_horizon h
         WHERE h.deleted_upto >= coalesce(%(since)s::timestamptz, '-infinity')) AS completed,
       (SELECT kept.since
          FROM (SELECT now() - make_interval(secs => awa.deletion_age_s(%(retention)s))) kept(since)
         WHERE kept.since > coalesce(%(since)s::timestamptz,
                                     (SELECT min(v.applied_at) FROM awa.schema_migrations v)))
           AS others
