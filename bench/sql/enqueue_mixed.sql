-- Jobs as in production: four kinds per queue, all priorities, 1,000 customers, and a secret.
-- params: queue, number (of the queue), jobs
select count(*)
  from (select array_agg(format('{"to": "user%%s@example.com", "amount": %%s, "api_key": '
                                '"sk-%%s", "lines": [1, 2, 3]}', n, n, n)::json
                         order by n) as args,
               jsonb_agg(jsonb_build_object('queue', %(queue)s::text, 'kind',
                   format('kind_%%s', lpad((%(number)s * 4 + n %% 4)::text, 2, '0')),
                                            'priority', (array[2, 2, 2, 1, 2, 3, 2, 4])[1 + n %% 8],
                                            'tags', array['customer:' || (n * 7919) %% 1000])
                                                order by n) as options
          from generate_series(1, %(jobs)s) n) k
 cross join lateral awa.enqueue_many(k.args, k.options) e
