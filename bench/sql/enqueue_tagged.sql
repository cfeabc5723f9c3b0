-- Jobs with a tag and these arguments, repeated. Scheduled ones are due tomorrow.
-- params: queue, jobs, args, state
select cardinality(e.job_ids)
  from (select %(args)b::text[]::json[] offset 0) a(args),
       awa.enqueue_alike(
           array(select a.args[1 + n %% cardinality(a.args)]
                   from generate_series(1, %(jobs)s::int) n),
           jsonb_populate_record(awa.default_options(), jsonb_build_object(
               'kind', 'noop', 'queue', %(queue)s::text, 'tags', array['acme'], 'run_at',
               case when %(state)s = 'scheduled' then now() + interval '1 day' end))) e
