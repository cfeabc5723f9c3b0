-- Enqueue the jobs of 20 tenants, whose orders and addresses no completed job has.
-- params: jobs, delay (null: none)
select count(*)
  from (select array_agg(json_build_object('order', 100000000 + n, 'tenant', 't' || n %% 20,
                                           'to', format('new%%s@example.org', n))) as args,
               jsonb_agg(jsonb_build_object('kind', 'kind_0', 'queue', 'mail',
                                            'tags', array['tenant:t' || n %% 20],
                                            'run_at', now() + %(delay)s::interval)) as options
          from generate_series(1, %(jobs)s::int) n) k,
       awa.enqueue_many(k.args, k.options)
