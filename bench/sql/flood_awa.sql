-- E-mails of several tenants in turns, enqueued without a client.
-- params: queue, kind, jobs, tenants
select cardinality(e.job_ids)
  from awa.enqueue_alike(
           array(select ('{"to":"user' || n || '@example.org","tenant":' || n %% %(tenants)s::int
                         || '}')::json
                   from generate_series(1, %(jobs)s::int) n),
           jsonb_populate_record(awa.default_options(),
               jsonb_build_object('kind', %(kind)s::text, 'queue', %(queue)s::text))) e
