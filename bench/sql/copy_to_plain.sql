-- Fill the plain table with the jobs of awa.jobs.
insert into plain_jobs (queue, priority, state, kind, args)
select queue, priority, state, kind, args from awa.jobs
