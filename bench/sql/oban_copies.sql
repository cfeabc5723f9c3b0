-- Copy Oban's only job, and return the ids of the copies.
-- params: copies
insert into oban_jobs (state, queue, worker, max_attempts, priority, args, meta, tags)
select state, queue, worker, max_attempts, priority, args, meta, tags
  from oban_jobs, generate_series(1, %(copies)s::int)
returning id
