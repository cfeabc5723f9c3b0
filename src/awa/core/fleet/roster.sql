-- name: record_roster
-- Stores the entries of the roster.
-- params: entries
INSERT INTO awa.fleet_members AS m
       (node, name, generation, is_draining, removed_at, has_placement, citus_table)
SELECT e.node, e.name, coalesce(e.generation, 0), e.is_draining,
       CASE WHEN e.is_removed THEN clock_timestamp() END, e.has_placement, e.citus_table
  FROM jsonb_to_recordset(%(entries)s::jsonb) e(
           node int, name text, generation int, is_draining boolean, is_removed boolean,
           has_placement boolean, citus_table text)
 ORDER BY 1
ON CONFLICT (node) DO UPDATE
   SET name = excluded.name, generation = greatest(m.generation, excluded.generation),
       is_draining = excluded.is_draining,
       removed_at = CASE WHEN excluded.removed_at IS NOT NULL
                         THEN least(m.removed_at, excluded.removed_at) END


-- name: has_schema
-- Returns whether the database has Awa's tables, of whichever version.
SELECT to_regclass('awa.job_positions') IS NOT NULL AS found


-- name: may_call
-- Returns whether one of Awa's functions exists, and the role may call it.
-- params: name
SELECT EXISTS (SELECT FROM pg_catalog.pg_proc p
                 JOIN pg_catalog.pg_namespace n ON n.oid = p.pronamespace
                WHERE p.proname = %(name)s::name AND n.nspname = 'awa'
                  AND pg_catalog.has_schema_privilege(n.oid, 'USAGE')
                  AND pg_catalog.has_function_privilege(p.oid, 'EXECUTE')) AS found


-- name: fingerprint
-- Returns a text that identifies this database until its server restarts, even among its copies.
-- It needs neither Awa's schema nor any privilege.
SELECT pg_catalog.concat(extract(epoch FROM pg_catalog.pg_postmaster_start_time()), ' ',
                         pg_catalog.current_database()) AS fingerprint,
       pg_catalog.current_database()::text AS name,
       pg_catalog.to_regclass('pg_catalog.pg_dist_local_group') IS NOT NULL AS has_citus
