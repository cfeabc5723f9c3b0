-- name: reschedule
-- Gives the selected jobs another due time.
-- moves: available -> scheduled; scheduled | retryable -> the same | available
-- params: to_run_at, shift_s and spread_s (null: not given)
SELECT r.*
  FROM chosen s
 CROSS JOIN progress p
 CROSS JOIN LATERAL awa.reschedule_jobs(
       s.ids, s.lanes, s.seqs, s.slots,
       CASE WHEN %(to_run_at)s::timestamptz < p.spread_from THEN p.spread_from
            ELSE %(to_run_at)s::timestamptz END,
       %(shift_s)s::float8, %(spread_s)s::float8, p.done, p.total, p.started_at) r


-- name: expired_when_due
-- Counts the matching jobs whose `expires` passes before their new time, without a spread.
-- index: that of {jobs}
-- bound: the matching jobs
-- params: as reschedule, and those of the filter
SELECT count(*) AS jobs FROM {jobs} j
 WHERE {filter} AND j.metadata ? '_awa_expires'
   AND awa.is_expired(j.metadata, j.created_at, greatest(now(), coalesce(
           %(to_run_at)s::timestamptz,
           greatest(j.run_at, now()) + make_interval(secs => %(shift_s)s::float8))))


-- name: unchanged_reschedule
-- Selects jobs that are due at this time already. Their items become noop.
-- params: as reschedule
%(spread_s)s::float8 IS NULL
    AND CASE WHEN j.state <> 'available' THEN j.run_at = %(to_run_at)s::timestamptz
             ELSE coalesce(%(to_run_at)s::timestamptz <= now(), %(shift_s)s::float8 <= 0) END
    IS TRUE
