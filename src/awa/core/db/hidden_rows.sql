-- name: row_security
-- Returns the tables of the schema in which row-level security hides every row from a role that has
-- rights on them. It needs no right in the schema.
-- bound: the catalog entries of the schema
-- `key` is the name in catalog.created_names.
SELECT r.rolname::text AS role, r.rolname = current_user AS is_current,
       c.relname::text AS name, root.relname::text AS key
  FROM pg_catalog.pg_namespace n
  JOIN pg_catalog.pg_class c ON c.relnamespace = n.oid AND c.relrowsecurity
  JOIN pg_catalog.pg_class root
    ON root.oid = coalesce(pg_catalog.pg_partition_root(c.oid)::oid, c.oid)
  JOIN pg_catalog.pg_roles r
    ON r.rolname = current_user OR r.oid = c.relowner
       OR r.oid IN (SELECT a.grantee FROM pg_catalog.aclexplode(c.relacl) a)
 WHERE n.nspname = 'awa' AND NOT (r.rolsuper OR r.rolbypassrls)
   AND pg_catalog.has_table_privilege(r.oid, c.oid, 'SELECT, INSERT, UPDATE, DELETE')
   AND (c.relforcerowsecurity OR NOT pg_catalog.pg_has_role(r.oid, c.relowner, 'USAGE'))
   AND NOT EXISTS (
           SELECT FROM pg_catalog.pg_policy p, pg_catalog.unnest(p.polroles) given(role)
            WHERE p.polrelid = c.oid AND p.polpermissive
              AND CASE given.role WHEN 0 THEN true
                                  ELSE pg_catalog.pg_has_role(r.oid, given.role, 'USAGE') END)
 ORDER BY 1, 3


-- name: disable_row_security
-- Turns row-level security off for all tables of the schema. Errors and findings suggest it.
DO $$ DECLARE t regclass; BEGIN
FOR t IN SELECT oid FROM pg_class WHERE relnamespace = 'awa'::regnamespace AND relrowsecurity
LOOP EXECUTE 'ALTER TABLE ' || t || ' DISABLE ROW LEVEL SECURITY'; END LOOP; END $$


-- name: refuse_emptied
-- Raises an error if a table that a migration has filled is empty. It skips those that the role
-- can't read.
-- bound: one row of each of four tables
-- Before the first migration has created awa.runtimes, the table of migrations is rightly empty.
DO $$
DECLARE
    t regclass;
    has_rows boolean;
BEGIN
    FOR t IN SELECT c.oid FROM pg_catalog.pg_namespace n
               JOIN pg_catalog.pg_class c ON c.relnamespace = n.oid
              WHERE n.nspname = 'awa'
                AND c.relname IN ('schema_migrations', 'activity_state', 'ring', 'rule_sweep')
                AND pg_catalog.has_schema_privilege(n.oid, 'USAGE')
                AND pg_catalog.has_table_privilege(c.oid, 'SELECT')
                AND EXISTS (SELECT FROM pg_catalog.pg_class other
                             WHERE other.relnamespace = n.oid AND other.relname = 'runtimes')
              ORDER BY c.relname <> 'schema_migrations', c.relname
    LOOP
        EXECUTE 'SELECT EXISTS (SELECT FROM ' || t::text || ')' INTO has_rows;
        CONTINUE WHEN has_rows;
        IF pg_catalog.row_security_active(t::oid) THEN
            RAISE EXCEPTION USING
                MESSAGE = 'a policy of row-level security hides the rows of ' || t::text
                          || ' from the database role ' || current_user,
                HINT = 'let the owner run: ALTER TABLE ' || t::text
                       || ' DISABLE ROW LEVEL SECURITY';
        END IF;
        RAISE EXCEPTION USING
            MESSAGE = 'Awa''s table ' || t::text
                      || ' is empty, as after a restore without Awa''s rows',
            HINT = 'restore the schema awa with all its rows. To start with an empty queue instead, '
                   'remove the schema as docs/reference/removal.md shows, which deletes any jobs. '
                   'A plain DROP SCHEMA with CASCADE would also drop your own views and columns '
                   'that depend on Awa. Then run: awa migrate';
    END LOOP;
END $$
