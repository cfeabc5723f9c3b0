-- End an attempt with an error. Its retry is due at once.
-- params, in this order: runtime, lane, claim_no, lane_seq
select * from awa.finish(%s, array[%s::int], array[%s::bigint], array[%s::bigint], '{retried}',
                         '{0}', array['{"error": "timeout"}'::jsonb])
