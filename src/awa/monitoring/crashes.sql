-- name: crashing_kinds
-- Returns the kinds that may crash workers, unless another release has replaced theirs since.
-- index: as awa.crashing_kinds
-- bound: as awa.crashing_kinds, and the runtimes of the last day
SELECT k.*, extract(epoch FROM now() - k.last_at)::float8 AS age_s
  FROM awa.crashing_kinds('{}') k
 WHERE EXISTS (SELECT FROM awa.runtimes r WHERE r.state = 'alive' AND 'worker' = ANY (r.roles)
                  AND r.release IS NOT DISTINCT FROM k.release)
    OR NOT EXISTS (SELECT FROM awa.runtimes r WHERE r.started_at > k.last_at
                      AND 'worker' = ANY (r.roles) AND r.release IS DISTINCT FROM k.release)
 ORDER BY k.last_at DESC, k.kind


-- name: crash_count
-- Counts the recent crashes of workers that ran jobs, and of their processes for handlers.
-- index: crashes_by_time
-- bound: max_rows
-- params: window_s, max_rows
SELECT count(*) AS crashes
  FROM (SELECT FROM awa.crashes c WHERE c.at > now() - make_interval(secs => %(window_s)s)
         LIMIT %(max_rows)s) k
