-- name: leader_version
-- Returns the version of Awa that the maintenance leader runs, or '' if none is known.
-- index: leases and runtimes primary keys
SELECT coalesce((SELECT r.version FROM awa.leases l JOIN awa.runtimes r ON r.id = l.holder
                  WHERE l.name = 'maintenance' AND l.expires_at > clock_timestamp()), '')


-- name: job_with_dotted_key
-- Returns one of the matching jobs that has no nested value at a path of the filter.
-- index: the indexes of {jobs}
-- bound: the matching jobs
-- params: nested_path, and the parameters of the filter
SELECT j.id FROM {jobs} j WHERE {filter} AND j.metadata #>> %(nested_path)s::text[] IS NULL LIMIT 1
