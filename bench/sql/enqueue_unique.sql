-- Unique jobs with different arguments, enqueued without a client.
-- params: queue, first (the number of the first), jobs, opts (the unique options)
select count(*)
  from (select array_agg(format('{"n": %%s}', n)::json) as args,
               jsonb_agg(jsonb_build_object('kind', 'noop', 'queue', %(queue)s::text, 'unique_opts',
                   %(opts)s::jsonb)) as options
          from generate_series(%(first)s::int, %(first)s::int + %(jobs)s::int - 1) n) k
 cross join lateral awa.enqueue_many(k.args, k.options) e
