-- name: leader_version
-- Returns the version of Awa that the maintenance leader runs, or '' if none is known.
-- index: leases and runtimes primary keys
SELECT coalesce((SELECT r.version FROM awa.leases l JOIN awa.runtimes r ON r.id = l.holder
                  WHERE l.name = 'maintenance' AND l.expires_at > clock_timestamp()), '')


-- name: sequential_job
-- Returns one of the matching jobs that is sequential.
-- index: the indexes of {jobs}
-- bound: the matching jobs
-- params: the parameters of the filter
SELECT j.id FROM {jobs} j WHERE {filter} AND j.metadata ? '_awa_sequential' LIMIT 1
