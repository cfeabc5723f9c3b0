-- The number of claims in a database so far. Needs pg_stat_statements.
-- Workers before 1.2 call awa.claim.
-- params: database
select coalesce(sum(s.calls), 0)::bigint
  from pg_stat_statements s
  join pg_database d on d.oid = s.dbid
 where d.datname = %(database)s and s.query ~ 'awa\.claim(_jobs)?\('
