-- name: refuse_foreign
-- Raises an error if the schema awa has objects, but no table of Awa's migrations.
-- bound: the catalog entries of the schema
-- One statement checks both, because another program may be creating Awa's schema meanwhile.
DO $$
DECLARE
    names text;
BEGIN
    SELECT pg_catalog.string_agg(o.name, ', ') INTO names
      FROM (SELECT (pg_catalog.pg_identify_object(d.classid, d.objid, 0)).identity AS name
              FROM pg_catalog.pg_depend d JOIN pg_catalog.pg_namespace n ON n.oid = d.refobjid
             WHERE d.refclassid = 'pg_catalog.pg_namespace'::regclass::oid AND n.nspname = 'awa'
               AND d.deptype = 'n'
               AND (SELECT pg_catalog.count(*) FROM pg_catalog.pg_class c
                      JOIN pg_catalog.pg_attribute a ON a.attrelid = c.oid
                     WHERE c.relnamespace = n.oid AND c.relname = 'schema_migrations'
                       AND a.attname IN ('name', 'checksum', 'applied_at')) < 3
             ORDER BY d.classid <> 'pg_catalog.pg_class'::regclass::oid, 1 LIMIT 3) o;
    IF names IS NOT NULL THEN
        RAISE EXCEPTION USING ERRCODE = 'AW004',
            MESSAGE = 'a schema awa already exists, and belongs to another program: it has '
                      || names,
            HINT = 'use another database, or move these objects to another schema. The queue '
                   'awa-pg has the same schema name, but is not compatible with this one';
    END IF;
END $$


-- name: only_built_in
-- Keeps functions of other roles from replacing built-in ones in this transaction.
SET LOCAL search_path = pg_catalog, pg_temp


-- name: shadowed
-- Returns this role, and the role awa, if their search_path has the schema awa before another one.
-- bound: the settings of two roles, and one lookup in the catalog for each of Awa's relations
-- `tables` are those that Awa's relations hide. The repair keeps the schema at the end of the path,
-- because the application may have created tables there.
WITH roles AS (
    SELECT r.oid, r.rolname, r.rolname = current_user AS is_current,
           CASE WHEN r.rolname = current_user THEN s.reset_val ELSE coalesce(
               (SELECT substr(c, length('search_path=') + 1)
                  FROM pg_catalog.pg_db_role_setting d, unnest(d.setconfig) c
                 WHERE starts_with(c, 'search_path=') AND d.setrole IN (r.oid, 0)
                   AND d.setdatabase IN (0, (SELECT b.oid FROM pg_catalog.pg_database b
                                              WHERE b.datname = current_database()))
                 ORDER BY d.setrole DESC, d.setdatabase DESC LIMIT 1),
               CASE WHEN s.source = 'configuration file' THEN s.reset_val ELSE s.boot_val END)
           END AS path
      FROM pg_catalog.pg_roles r, pg_catalog.pg_settings s
     WHERE s.name = 'search_path' AND (r.rolname = current_user OR r.rolname = 'awa')
), entries AS (
    SELECT r.oid AS role_id, e.place, e.text[1] AS text, n.oid AS schema_id, n.nspname
      FROM roles r
     CROSS JOIN regexp_matches(r.path, '("(?:[^"]|"")*"|[^,[:space:]]+)', 'g')
           WITH ORDINALITY e(text, place)
      LEFT JOIN pg_catalog.pg_namespace n ON n.nspname = CASE
           WHEN e.text[1] IN ('"$user"', '$user') THEN r.rolname::text
           WHEN starts_with(e.text[1], '"')
           THEN replace(substr(e.text[1], 2, length(e.text[1]) - 2), '""', '"')
           ELSE lower(e.text[1]) END
), hiding AS (
    SELECT r.*, has_schema_privilege(r.oid, a.schema_id, 'USAGE') AS is_in_force,
           strpos(a.text, '$user') > 0 AND NOT EXISTS (
               SELECT FROM entries e WHERE e.role_id = r.oid AND e.place < a.place
                                       AND e.schema_id IS NOT NULL) AS takes_new_tables,
           ARRAY(SELECT concat(quote_ident(e.nspname), '.', quote_ident(theirs.relname))
                   FROM entries e
                   JOIN pg_catalog.pg_class theirs ON theirs.relnamespace = e.schema_id
                   JOIN pg_catalog.pg_class ours
                     ON ours.relnamespace = a.schema_id AND ours.relname = theirs.relname
                  WHERE e.role_id = r.oid AND e.place > a.place AND e.schema_id <> a.schema_id
                    AND theirs.relkind IN ('r', 'p', 'v', 'm', 'f', 'S')
                    AND NOT EXISTS (
                        SELECT FROM entries b
                          JOIN pg_catalog.pg_class c ON c.relnamespace = b.schema_id
                         WHERE b.role_id = r.oid AND b.place < a.place
                           AND c.relname = theirs.relname)
                  ORDER BY theirs.relkind = 'S', 1) AS tables,
           (SELECT string_agg(e.text, ', ' ORDER BY e.place) FROM entries e
             WHERE e.role_id = r.oid AND e.schema_id IS DISTINCT FROM a.schema_id) AS others
      FROM roles r
     CROSS JOIN LATERAL (SELECT * FROM entries e WHERE e.role_id = r.oid AND e.nspname = 'awa'
                          ORDER BY e.place LIMIT 1) a
     WHERE EXISTS (SELECT FROM entries e
                    WHERE e.role_id = r.oid AND e.place > a.place AND e.schema_id <> a.schema_id)
)
SELECT h.rolname::text AS role, h.tables, h.is_in_force,
       concat('ALTER ROLE ', quote_ident(CASE WHEN h.is_current THEN session_user ELSE h.rolname END),
              ' IN DATABASE ', quote_ident(current_database()),
              ' SET search_path = ', h.others, ', awa') AS repair
  FROM hiding h WHERE h.tables <> '{}' OR (h.is_in_force AND h.takes_new_tables)
 ORDER BY h.is_current DESC


-- name: refuse_shadowing
-- Raises an error if the schema hides a table. It ends the transaction that creates the schema.
DO $$
DECLARE
    hidden record;
BEGIN
    SELECT * INTO hidden FROM ({shadowed}) s WHERE s.is_in_force AND s.tables <> '{}';
    IF FOUND THEN
        RAISE EXCEPTION USING ERRCODE = 'AW004',
            MESSAGE = concat('the schema awa would hide ', array_to_string(hidden.tables[:5], ', '),
                             ', because it comes first in the search_path of the role ', hidden.role),
            HINT = concat('nothing was changed. Run this, reconnect, and migrate again: ',
                          hidden.repair);
    END IF;
END $$


-- name: other_owner
-- Returns the role that has created Awa's tables, if it lacks the rights of the schema's owner.
SELECT pg_get_userbyid(c.relowner)::text AS role,
       'ALTER SCHEMA awa OWNER TO ' || quote_ident(pg_get_userbyid(c.relowner)) AS repair
  FROM pg_catalog.pg_namespace n JOIN pg_catalog.pg_class c ON c.relnamespace = n.oid
 WHERE n.nspname = 'awa' AND c.relname = 'schema_migrations'
   AND NOT pg_has_role(c.relowner, n.nspowner, 'USAGE')
