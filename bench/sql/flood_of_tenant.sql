-- E-mails of one tenant, whom both an argument and the context name.
-- params: queue, kind, jobs, tenant
select cardinality(e.job_ids)
  from awa.enqueue_alike(
           array(select ('{"to":"user' || n || '@example.org","tenant":' || %(tenant)s::int
                         || '}')::json
                   from generate_series(1, %(jobs)s::int) n),
           jsonb_populate_record(awa.default_options(), jsonb_build_object(
               'kind', %(kind)s::text, 'queue', %(queue)s::text,
               'metadata', jsonb_build_object(
                   '_awa_context', jsonb_build_object('tenant', %(tenant)s::int))))) e
