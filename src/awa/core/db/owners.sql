-- name: strays
-- Returns the objects in the schema that don't belong to the owner of Awa's tables, also those that
-- Awa didn't create. It needs no right in the schema.
-- bound: the catalog entries of the schema
-- `key` is the name in catalog.created_names. Partitions and a column's sequence have the key of
-- their table. Indexes and array types follow by themselves.
WITH tables AS (
    SELECT n.oid AS schema_id, c.relowner AS owner
      FROM pg_namespace n JOIN pg_class c ON c.relnamespace = n.oid
     WHERE n.nspname = 'awa' AND c.relname = 'schema_migrations'
), objects AS (
    SELECT CASE c.relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END AS kind, c.oid,
           format('awa.%I', c.relname) AS name, root.relname::text AS key, c.relowner AS owner
      FROM tables t JOIN pg_class c ON c.relnamespace = t.schema_id AND c.relowner <> t.owner
      JOIN pg_class root ON root.oid = coalesce(pg_partition_root(c.oid), (
           SELECT d.refobjid FROM pg_depend d
            WHERE c.relkind = 'S' AND d.classid = 'pg_class'::regclass AND d.objid = c.oid
              AND d.refclassid = d.classid), c.oid)
     WHERE c.relkind IN ('r', 'p', 'v', 'S')
    UNION ALL
    SELECT 'TYPE', y.oid, format('awa.%I', y.typname), y.typname, y.typowner
      FROM tables t JOIN pg_type y ON y.typnamespace = t.schema_id AND y.typowner <> t.owner
     WHERE y.typelem = 0
       AND NOT EXISTS (SELECT FROM pg_class c WHERE c.oid = y.typrelid AND c.relkind <> 'c')
    UNION ALL
    SELECT 'ROUTINE', p.oid, format('awa.%I(%s)', p.proname, oidvectortypes(p.proargtypes)),
           format('%s(%s)', p.proname, array_to_string(p.proargnames[:p.pronargs], ', ')),
           p.proowner
      FROM tables t JOIN pg_proc p ON p.pronamespace = t.schema_id AND p.proowner <> t.owner
)
SELECT o.kind, o.oid::bigint, o.name, o.key, pg_get_userbyid(o.owner)::text AS role,
       pg_get_userbyid(t.owner)::text AS owner,
       o.kind = 'TABLE' AND NOT has_table_privilege(t.owner, o.oid, 'SELECT') AS is_unusable,
       r.has_rights AND g.missing = '' AS may_hand_over,
       CASE WHEN r.has_rights THEN g.missing ELSE '' END AS missing_grants
  FROM objects o, tables t,
       -- What ALTER ... OWNER checks. A function that runs as the owner must also reach the schema.
       LATERAL (SELECT pg_has_role(o.owner, 'USAGE')
                       AND pg_has_role(t.owner, 'USAGE')) r(has_rights),
       LATERAL (SELECT concat_ws('; ',
           CASE WHEN NOT pg_has_role(t.owner,
                         CASE WHEN current_setting('server_version_num')::int < 160000
                              THEN 'MEMBER' ELSE 'SET' END)
                THEN format('GRANT %s TO %I WITH SET TRUE', t.owner::regrole, current_user) END,
           CASE WHEN NOT has_schema_privilege(t.owner, t.schema_id, 'USAGE')
                  OR NOT (has_schema_privilege(t.owner, t.schema_id, 'CREATE')
                          OR (SELECT u.rolsuper FROM pg_roles u WHERE u.rolname = current_user))
                THEN format('GRANT USAGE, CREATE ON SCHEMA awa TO %s', t.owner::regrole) END)
       ) g(missing)
 ORDER BY o.kind <> 'TABLE', o.name


-- name: hand_over
-- Returns the script that gives objects to the owner of Awa's tables. No role loses a right.
-- params: owner; the kinds, oids, names and roles of `strays`
WITH objects AS (
    SELECT o.kind, o.oid, o.name, quote_ident(o.role)::regrole AS creator,
           quote_ident(%(owner)s)::regrole AS owner
      FROM unnest(%(kinds)s::text[], %(oids)s::bigint[]::oid[], %(names)s::text[],
                  %(roles)s::text[]) o(kind, oid, name, role)
), defaults AS (  -- the privileges with which each role creates each kind of object in the schema
    SELECT r.role, k.kind, a.grantee, a.privilege_type, a.is_grantable
      FROM (SELECT creator FROM objects UNION SELECT owner FROM objects) r(role),
           (VALUES ('TABLE', 'r', 'r'), ('SEQUENCE', 'S', 's'), ('ROUTINE', 'f', 'f'),
                   ('TYPE', 'T', 'T')) k(kind, stored, built_in),
           LATERAL (SELECT d.defaclacl, d.defaclnamespace FROM pg_default_acl d
                     WHERE d.defaclrole = r.role AND d.defaclobjtype = k.stored::"char"
                       AND d.defaclnamespace IN (0, 'awa'::regnamespace)
                    UNION ALL
                    SELECT acldefault(k.built_in::"char", r.role), 0 WHERE NOT EXISTS (
                        SELECT FROM pg_default_acl d
                         WHERE d.defaclrole = r.role AND d.defaclobjtype = k.stored::"char"
                           AND d.defaclnamespace = 0)) d(acl),
           aclexplode(d.acl) a
), commands AS (
    SELECT CASE kind WHEN 'TABLE' THEN 0 ELSE 1 END AS step,  -- a table before its sequences
           format('ALTER %%s %%s OWNER TO %%s', kind, name, owner) AS command
      FROM objects
    UNION ALL
    -- The owner's default privileges didn't apply. The rules of harden.sql override them.
    SELECT 2, format('GRANT %%s ON %%s %%s TO %%s %%s', d.privilege_type, o.kind, o.name,
                     CASE d.grantee WHEN 0 THEN 'PUBLIC' ELSE d.grantee::regrole::text END,
                     CASE WHEN d.is_grantable THEN 'WITH GRANT OPTION' END)
      FROM objects o JOIN defaults d ON d.role = o.owner AND d.kind = o.kind
     WHERE d.grantee <> o.owner
       AND (o.creator, o.kind, d.grantee, d.privilege_type)
           NOT IN (SELECT role, kind, grantee, privilege_type FROM defaults)
       AND NOT (o.kind = 'ROUTINE' AND d.grantee = 0 AND o.oid IN (SELECT awa.guarded_functions()))
       AND pg_get_userbyid(d.grantee) NOT IN (SELECT g.name FROM awa.granted_roles g)
    UNION ALL
    -- Workers may run as the former owner.
    SELECT 2, format('GRANT ALL ON %%s %%s TO %%s', kind, name, creator) FROM objects
     WHERE NOT pg_has_role(creator, owner, 'USAGE') AND has_schema_privilege(creator, 'awa', 'USAGE')
)
SELECT string_agg(command, ';' ORDER BY step) FROM commands


-- name: act_as_owner
-- Makes the script of `awa migrate --sql` act as the owner of a prepared table of migrations, until
-- its transaction ends.
DO $$
BEGIN
    PERFORM set_config('role', t.tableowner, true) FROM pg_tables t
      WHERE t.schemaname = 'awa' AND t.tablename = 'schema_migrations'
        AND t.tableowner <> current_user;
END $$


-- name: keep_owners
-- Gives the schema of a conversion and its table of migrations the owners of the renamed ones.
DO $$
DECLARE
    former record;
BEGIN
    SELECT n.nspowner::regrole AS of_schema, c.relowner::regrole AS of_tables INTO former
      FROM pg_namespace n JOIN pg_class c ON c.relnamespace = n.oid
     WHERE n.nspname = 'awa_canonical' AND c.relname = 'schema_migrations';
    EXECUTE format('GRANT ALL ON SCHEMA awa TO %1$s;'
                   'ALTER TABLE awa.schema_migrations OWNER TO %1$s;'
                   'ALTER SCHEMA awa OWNER TO %2$s', former.of_tables, former.of_schema);
END $$
