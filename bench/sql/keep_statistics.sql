-- Keep autovacuum from renewing the statistics of Awa's tables.
do $$
declare
    name regclass;
begin
    for name in select oid from pg_class where relnamespace = 'awa'::regnamespace and relkind = 'r'
    loop
        execute format('alter table %s set (autovacuum_enabled = off)', name);
    end loop;
end $$
