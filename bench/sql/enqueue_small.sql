-- Jobs with the small argument, enqueued without a client.
-- params: queue, jobs
select cardinality(e.job_ids)
  from awa.enqueue_alike(array_fill('{"n": 1}'::json, array[%(jobs)s::int]),
                         jsonb_populate_record(awa.default_options(),
                             jsonb_build_object('kind', 'noop', 'queue', %(queue)s::text))) e
