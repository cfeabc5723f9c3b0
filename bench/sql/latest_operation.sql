-- Return the id of the operation that was submitted last.
select id::text from awa.batch_operations order by submitted_at desc limit 1
