-- name: create_database
-- Creates a database as a copy of another one.
-- params: none; {name} and {template} are identifiers
CREATE DATABASE {name} TEMPLATE {template} STRATEGY file_copy


-- name: drop_database
-- Drops a test database, and disconnects its sessions.
-- params: none; {name} is an identifier
DROP DATABASE IF EXISTS {name} WITH (FORCE)


-- name: used_tables
-- Returns the tables that have been written to, except those that `awa migrate` fills.
-- params: none
SELECT c.relname AS name
  FROM pg_catalog.pg_class c
 WHERE c.relnamespace = 'awa'::regnamespace AND c.relkind = 'r'
   AND pg_catalog.pg_relation_size(c.oid) > 0
   AND c.relname <> ALL ('{activity_state, granted_roles, plan_secret, result_slots, ring,
                            ring_slots, rule_sweep, schema_migrations, schema_objects}'::name[])


-- name: empty_tables
-- Removes all rows of a test database's tables. The audit trail refuses that even to its owner.
-- params: none; {names} are identifiers
DO $$
DECLARE
    switch text := (
        SELECT string_agg('ALTER TABLE ' || t.tgrelid::regclass || ' %1$s TRIGGER append_only', ';')
          FROM pg_catalog.pg_trigger t
         WHERE t.tgfoid = 'awa.refuse_change'::regproc AND t.tgname = 'append_only');
BEGIN
    EXECUTE format(switch, 'DISABLE');
    TRUNCATE {names} CASCADE;
    EXECUTE format(switch, 'ENABLE');
END $$
