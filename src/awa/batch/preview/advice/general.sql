-- name: several_ticks
-- Counts the schedules that have several matching jobs that will run again, and these jobs.
-- index: the indexes of {jobs}
-- bound: the matching jobs
-- params: reruns (false: only ended jobs count), and the parameters of the filter and of the kind
SELECT count(*) AS schedules, sum(s.jobs)::bigint AS jobs, max(s.jobs) AS most
  FROM (SELECT count(*) AS jobs FROM {jobs} j, LATERAL (SELECT {after}) n
         WHERE j.metadata ? '_awa_cron' AND {filter} AND n.state NOT IN ('failed', 'cancelled')
           AND (%(reruns)s OR j.state IN ('failed', 'cancelled'))
         GROUP BY j.metadata -> '_awa_cron' ->> 'name' HAVING count(*) > 1) s
