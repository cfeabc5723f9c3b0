-- Ended attempts, without reading the jobs.
select coalesce(sum(jobs), 0) from awa.attempt_closures
