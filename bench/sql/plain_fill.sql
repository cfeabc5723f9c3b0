-- Fill the plain table with these arguments, repeated.
-- params: jobs, args
insert into plain_jobs (queue, priority, kind, args)
select 'bench', 2, 'noop', a.args[1 + n %% cardinality(a.args)]
  from (select %(args)b::text[]::json[] offset 0) a(args), generate_series(1, %(jobs)s::int) n
