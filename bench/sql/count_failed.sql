-- The jobs that have failed permanently.
select count(*) from awa.finished_jobs where state = 'failed'
