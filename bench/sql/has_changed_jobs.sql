-- Whether an operation has committed its first change.
-- params: id
select processed > 0 from awa.batch_operations where id = %(id)s
