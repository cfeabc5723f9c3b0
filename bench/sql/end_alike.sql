-- End claimed jobs with one outcome. Retries and timeouts of callbacks are due tomorrow.
-- params: runtime_id, lanes, claims, seqs, outcome
select count(*)
  from (select array_agg(%(outcome)s::text) as outcomes, array_agg(86400::float8) as delays,
               array_agg(case when %(outcome)s not in ('waiting', 'completed')
                         then jsonb_build_object(
                   'error', 'the mailbox is full', 'kind', 'MailboxFull') end) as errors,
               array_agg((select c.callback_id
                            from awa.register_callback(%(runtime_id)s, lane, claim, seq, 86400) c)
                         order by n) filter (where %(outcome)s = 'waiting') as callbacks
          from unnest(%(lanes)b::int[], %(claims)b::bigint[], %(seqs)b::bigint[])
               with ordinality u(lane, claim, seq, n)) k
 cross join lateral awa.finish(%(runtime_id)s, %(lanes)b::int[], %(claims)b::bigint[],
                               %(seqs)b::bigint[], k.outcomes, k.delays, k.errors, null,
                               k.callbacks)
