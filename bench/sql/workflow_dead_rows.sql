-- Dead rows in the tables that waiting workflows change, including those that a snapshot keeps.
select sum(n_tup_del + n_tup_upd)::bigint
  from pg_stat_user_tables
 where schemaname = 'awa' and (relname = 'deferred_jobs' or relname like 'workflow%')
