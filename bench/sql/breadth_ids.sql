-- The objects that the calls of `breadth` name.
select jsonb_build_object(
    'job_id', (select max(id)::text from awa.jobs where state = 'available'),
    'rule_id', (select id from awa.rules where guards_up_to is null limit 1),
    'done', (select id from awa.batch_operations where state = 'completed' limit 1),
    'waiting', (select id from awa.batch_operations where state = 'pending' limit 1))
