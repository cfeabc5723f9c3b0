-- Some of the jobs of a day, numbered from 1. Each has run for 100 ms.
-- params: began, period, jobs (of the whole day), first, last, queues
select n, (%(queues)s::text[])[n %% cardinality(%(queues)s::text[]) + 1] as queue,
       'kind_' || n %% 20 as kind, array['tenant:' || tenant] as tags,
       json_build_object('order', n, 'tenant', tenant, 'to', format('user%%s@example.org', n))
           as args,
       ended_at - interval '100 ms' as started_at, ended_at
  from generate_series(%(first)s::bigint, %(last)s::bigint) n,
       lateral (select 't' || n %% 499, %(began)s + %(period)s * (n::float8 / %(jobs)s))
           k(tenant, ended_at)
