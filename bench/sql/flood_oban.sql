-- The e-mails of flood_awa.sql, in Oban's table.
-- params: queue, worker, kind, jobs, tenants
insert into oban_jobs (state, queue, worker, args, tags)
select 'available', %(queue)s, %(worker)s,
       jsonb_build_object('to', 'user' || n || '@example.org', 'tenant', n %% %(tenants)s::int),
       array[%(kind)s::text]
  from generate_series(1, %(jobs)s::int) n
