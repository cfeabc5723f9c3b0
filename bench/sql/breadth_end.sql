-- Claim the jobs of a queue, and let every other one fail.
-- params: queue, runtime_id
select count(*)
  from (select array_agg(lane_id) as lanes, array_agg(claim_no) as claims,
               array_agg(lane_seq) as seqs,
               array_agg(case when lane_seq %% 2 = 0 then 'failed' else 'completed' end) as outcomes,
               array_agg(case when lane_seq %% 2 = 0 then '{"error": "full"}'::jsonb end) as errors
          from awa.claim(%(queue)s, 100, %(runtime_id)s)) k,
       awa.finish(%(runtime_id)s, k.lanes, k.claims, k.seqs, k.outcomes, null, k.errors)
