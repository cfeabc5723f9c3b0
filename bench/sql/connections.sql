-- The connections to a database.
select count(*) from pg_stat_activity
 where datname = %(database)s and backend_type = 'client backend'
