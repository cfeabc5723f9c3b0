-- Submit operations of one job each.
-- params: count
select awa.submit_batch_operation('cancel', jsonb_build_object('ids', array[id]), '{}')
  from (select id from awa.jobs where state = 'available' order by id limit %(count)s) j
