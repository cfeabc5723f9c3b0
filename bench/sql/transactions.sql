-- How many transactions have ended in a database.
select xact_commit + xact_rollback from pg_stat_database where datname = %(database)s
