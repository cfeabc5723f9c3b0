-- Oban's waiting e-mails of one kind.
-- params: kind
select id from oban_jobs where state = 'available' and %(kind)s = any (tags) order by id
