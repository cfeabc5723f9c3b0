-- name: disputed_retention
-- Returns the periods that a live process wants shorter than they are, each with that process and
-- with one that is in its way. That is null if no live process has maintenance. A period that is
-- shorter than its default counts too, while a live process with maintenance doesn't set it.
-- index: as awa.retention_requests
-- params: defaults (the seconds of each period)
WITH requests AS MATERIALIZED (
    SELECT * FROM awa.retention_requests()
)
SELECT DISTINCT ON (shorter.period)
       shorter.period, awa.retention_s(shorter.period) AS in_force_s, shorter.keep_s, shorter.app,
       shorter.example, other.keep_s AS other_keep_s, other.app AS other_app,
       other.example AS other_example, other.is_alive AS is_other_alive
  FROM requests shorter
  LEFT JOIN requests other
    ON other.period = shorter.period AND (other.keep_s <= shorter.keep_s) IS NOT TRUE
 WHERE shorter.is_alive AND CASE
       WHEN shorter.keep_s < awa.retention_s(shorter.period)
       -- Otherwise, the leader is about to shorten the period.
       THEN other.period IS NOT NULL
            OR NOT EXISTS (SELECT FROM requests r WHERE r.is_alive AND r.has_maintenance)
       ELSE other.is_alive AND other.keep_s IS NULL
            AND shorter.keep_s < (%(defaults)s::jsonb -> shorter.period)::float8 END
 ORDER BY shorter.period, shorter.keep_s, other.is_alive DESC, other.keep_s DESC, shorter.example,
          other.example
