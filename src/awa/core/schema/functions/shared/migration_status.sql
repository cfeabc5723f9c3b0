-- With these functions, every role can find out that a migration has nothing to do. They run as the
-- owner, because a producer has no rights on tables.

-- Returns the applied migrations.
CREATE OR REPLACE FUNCTION awa.applied_migrations()
RETURNS TABLE (name text, checksum text, version int, oldest_program int)
LANGUAGE sql VOLATILE SECURITY DEFINER AS $$
    SELECT m.name, m.checksum, m.version, m.oldest_program FROM awa.schema_migrations m;
$$;

-- Returns whether functions and views must be defined again although they are of this version. A
-- restore can open the functions that need a right to everybody, and can reword a view.
CREATE OR REPLACE FUNCTION awa.needs_repair() RETURNS boolean
LANGUAGE sql VOLATILE SECURITY DEFINER AS $$
    SELECT EXISTS (SELECT FROM awa.guarded_functions() f
                    WHERE has_function_privilege('public', f, 'EXECUTE'))
        OR EXISTS (SELECT kind, name, digest, server FROM awa.schema_objects
                    WHERE kind IN ('function', 'view')
                   EXCEPT SELECT kind, name, digest, server FROM awa.present_objects());
$$;

-- Returns whether awa.recover_after_restore has work to do.
CREATE OR REPLACE FUNCTION awa.needs_recovery() RETURNS boolean
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    RETURN awa.was_restored();
