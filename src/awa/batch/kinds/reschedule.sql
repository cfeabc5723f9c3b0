-- name: reschedule
-- Gives the selected jobs another due time.
-- moves: available -> scheduled; scheduled | retryable -> the same | available
-- params: to_run_at, shift_s and spread_s (null: not given)
SELECT r.*
  FROM jobs_to_change s
 CROSS JOIN operation_progress p
 CROSS JOIN LATERAL awa.reschedule_jobs(
       s.ids, s.lanes, s.seqs, s.slots,
       CASE WHEN %(to_run_at)s::timestamptz < p.spread_from THEN p.spread_from
            ELSE %(to_run_at)s::timestamptz END,
       %(shift_s)s::float8, %(spread_s)s::float8, p.done, p.total, p.started_at) r


-- name: unchanged_reschedule
-- Selects jobs that are due at this time already. Their items become noop.
-- params: as reschedule
%(spread_s)s::float8 IS NULL
    AND CASE WHEN j.state <> 'available' THEN j.run_at = %(to_run_at)s::timestamptz
             ELSE coalesce(%(to_run_at)s::timestamptz <= now(), %(shift_s)s::float8 <= 0) END
    IS TRUE
