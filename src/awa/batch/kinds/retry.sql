-- name: retry
-- Retries the selected jobs.
-- moves: failed | cancelled | retryable | available -> available | scheduled
-- params: to_max_attempts and spread_s (null: not given), available
SELECT r.*
  FROM chosen s
 CROSS JOIN progress p
 CROSS JOIN LATERAL awa.retry_locked(s.ids, s.lanes, s.seqs, s.slots, %(to_max_attempts)s::int,
                                     %(spread_s)s::float8, p.done, p.total, p.started_at,
                                     %(available)s::boolean) r
