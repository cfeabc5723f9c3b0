-- Runs after all functions and views, so that its rules also hold for the functions and views of
-- later versions. See docs/internals/deployment.md#database-roles.

-- Gives a role the rights of a producer, viewer, operator or runtime, and takes all its other
-- rights in the schema away. `awa migrate` repeats this for new objects.
CREATE OR REPLACE FUNCTION awa.grant_role(role_name text, purpose text) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    schema_owner constant oid := (SELECT n.nspowner FROM pg_namespace n WHERE n.nspname = 'awa');
    needed record;
    previous text;
BEGIN
    IF (purpose IN ('producer', 'viewer', 'operator', 'runtime')) IS NOT TRUE THEN
        RAISE EXCEPTION 'purpose must be producer, viewer, operator or runtime, got %', purpose
            USING ERRCODE = '22023';
    ELSIF NOT awa.is_owner() THEN
        RAISE EXCEPTION 'only the owner of the schema awa can grant rights' USING ERRCODE = '42501';
    ELSIF quote_ident(role_name)::regrole = schema_owner THEN
        RAISE EXCEPTION 'the role % owns the schema and has all rights', role_name
            USING ERRCODE = '22023';
    END IF;
    EXECUTE format('REVOKE ALL ON ALL TABLES IN SCHEMA awa FROM %1$I;'
                   'REVOKE ALL ON ALL SEQUENCES IN SCHEMA awa FROM %1$I;'
                   'REVOKE ALL ON ALL ROUTINES IN SCHEMA awa FROM %1$I;'
                   'GRANT USAGE ON SCHEMA awa TO %1$I', role_name);
    -- A restore without privileges lets everybody call the functions that run as the owner.
    FOR needed IN SELECT f::regprocedure AS name FROM awa.guarded_functions() f LOOP
        EXECUTE format('REVOKE ALL ON FUNCTION %s FROM PUBLIC', needed.name);
    END LOOP;
    FOR needed IN SELECT r.privilege, r.kind, string_agg(r.name, ', ') AS names
                    FROM awa.rights_of(purpose) r GROUP BY 1, 2 LOOP
        EXECUTE format('GRANT %s ON %s %s TO %I',
                       needed.privilege, needed.kind, needed.names, role_name);
    END LOOP;
    SELECT g.purpose INTO previous FROM awa.granted_roles g WHERE g.name = role_name;
    IF previous <> purpose
       AND EXISTS (SELECT * FROM awa.rights_of(previous)
                   EXCEPT SELECT * FROM awa.rights_of(purpose)) THEN
        RAISE NOTICE 'the role % now has the rights of %, which replace its rights as %',
            role_name, purpose, previous
            USING HINT = format('to give it both, add a second role: CREATE ROLE %1$I; '
                                'SELECT awa.grant_role(%1$L, %2$L); GRANT %1$I TO %3$I;',
                                role_name || '_' || previous, previous, role_name);
    END IF;
    INSERT INTO awa.granted_roles VALUES (role_name, purpose)
    ON CONFLICT (name) DO UPDATE SET purpose = excluded.purpose;
END $$;

-- Returns the functions that run as the owner and need a right. Those that Awa's views call don't,
-- because the right to read a view has to be enough.
CREATE OR REPLACE FUNCTION awa.guarded_functions() RETURNS SETOF oid
LANGUAGE sql VOLATILE AS $$
    SELECT p.oid FROM pg_proc p
     WHERE p.pronamespace = 'awa'::regnamespace AND p.prosecdef AND NOT EXISTS (
           SELECT FROM pg_depend d JOIN pg_rewrite w ON w.oid = d.objid
             JOIN pg_class v ON v.oid = w.ev_class
            WHERE d.refclassid = 'pg_proc'::regclass AND d.refobjid = p.oid
              AND d.classid = 'pg_rewrite'::regclass AND v.relnamespace = p.pronamespace);
$$;

-- Returns the rights that a purpose needs. Rights on a table cover its partitions, except for
-- locking and truncating a single one.
CREATE OR REPLACE FUNCTION awa.rights_of(p_purpose text)
RETURNS TABLE (privilege text, kind text, name text)
LANGUAGE sql VOLATILE AS $$
    SELECT 'EXECUTE', 'FUNCTION', p.oid::regprocedure::text FROM pg_proc p
     WHERE p.oid IN (SELECT awa.guarded_functions())
       AND CASE
           WHEN p.proname IN ('applied_migrations', 'needs_repair', 'needs_recovery') THEN true
           WHEN p_purpose = 'viewer' THEN p.proname ~ '^(fleet_|celery_read|schedule_times)'
           WHEN p_purpose = 'producer' THEN p.proname ~ '^(fleet_|celery_|enqueue|send_signal)'
                                            OR p.proname ~ '^(schedule_times|(un)?set_schedule)$'
           ELSE true END
    UNION ALL
    SELECT unnest(CASE
               WHEN c.relname = 'plan_secret' AND p_purpose = 'viewer' THEN '{}'
               WHEN (c.relname, p_purpose) IN (('http_sessions', 'viewer'),
                                               ('batch_operation_blocks', 'operator'))
                   THEN '{SELECT,INSERT,DELETE}'
               WHEN p_purpose = 'viewer' OR c.relname IN
                    ('schema_migrations', 'schema_objects', 'granted_roles', 'plan_secret',
                     'fleet_members')
                   THEN '{SELECT}'
               WHEN c.relkind = 'v' THEN '{SELECT,UPDATE}'  -- to lock rows
               WHEN c.relname = 'relay_lease' AND p_purpose = 'runtime' THEN '{SELECT,USAGE,UPDATE}'
               WHEN c.relkind = 'S' THEN '{SELECT,USAGE}'
               WHEN c.relispartition AND p_purpose = 'runtime' THEN '{SELECT,TRUNCATE}'
               WHEN c.relispartition THEN '{SELECT}'
               ELSE '{SELECT,INSERT,UPDATE,DELETE}' END::text[]),
           CASE c.relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, c.oid::regclass::text
      FROM pg_class c
     WHERE c.relnamespace = 'awa'::regnamespace AND c.relkind IN ('r', 'p', 'v', 'S')
       AND p_purpose <> 'producer';
$$;

DO $$
DECLARE
    command text;
    -- awa.grant_role would revoke these. Their functions only have the rights of the caller.
    own_grants constant text[] := ARRAY(
        SELECT format('GRANT EXECUTE ON ROUTINE %s TO %I %s', p.oid::regprocedure, g.name,
                      CASE WHEN a.is_grantable THEN 'WITH GRANT OPTION' END)
          FROM pg_proc p, aclexplode(p.proacl) a, awa.granted_roles g
         WHERE p.pronamespace = 'awa'::regnamespace AND NOT p.prosecdef
           AND a.grantee = to_regrole(quote_ident(g.name)));
BEGIN
    FOR command IN
        -- A body in quotes looks up its names when it runs. A standard body (RETURN, BEGIN ATOMIC)
        -- was bound to pg_catalog when it was created, and can be inlined.
        -- Compiling a function's plans (jit) takes longer than running them, for any caller.
        SELECT format('ALTER FUNCTION %s SET search_path = pg_catalog, pg_temp SET jit = off',
                      p.oid::regprocedure)
          FROM pg_proc p
         WHERE p.pronamespace = 'awa'::regnamespace AND p.prokind = 'f' AND p.prosqlbody IS NULL
        UNION ALL
        -- Everybody may execute a new function. If it runs as the owner, only the roles that could
        -- insert jobs without it keep that right.
        SELECT format('REVOKE ALL ON FUNCTION %1$s FROM PUBLIC; '
                      'GRANT EXECUTE ON FUNCTION %1$s TO %2$s',
                      p.oid::regprocedure,
                      concat_ws(', ', p.proowner::regrole, (
                          SELECT string_agg(a.grantee::regrole::text, ', ')
                            FROM pg_class c, aclexplode(c.relacl) a
                           WHERE c.oid = 'awa.ready_entries'::regclass AND a.grantee <> 0
                             AND a.privilege_type = 'INSERT')))
          FROM pg_proc p
         WHERE p.oid IN (SELECT awa.guarded_functions())
           AND has_function_privilege('public', p.oid, 'EXECUTE')
        UNION ALL
        -- A published table without a replica identity refuses UPDATE and DELETE.
        SELECT format('ALTER TABLE %s REPLICA IDENTITY %s', c.oid::regclass, coalesce((
                   SELECT format('USING INDEX %I', x.relname)
                     FROM pg_index i JOIN pg_class x ON x.oid = i.indexrelid
                    WHERE i.indrelid = c.oid AND i.indisunique AND i.indisvalid AND c.relkind = 'r'
                      AND i.indpred IS NULL ORDER BY x.relname LIMIT 1), 'FULL'))
          FROM pg_class c
         WHERE c.relnamespace = 'awa'::regnamespace AND c.relkind IN ('r', 'p')
           AND c.relreplident = 'd'
           AND NOT EXISTS (SELECT FROM pg_index i WHERE i.indrelid = c.oid AND i.indisprimary)
    LOOP
        EXECUTE command;
    END LOOP;
    -- A role that was locked out of the schema stays out.
    PERFORM awa.grant_role(g.name, g.purpose) FROM awa.granted_roles g
      WHERE EXISTS (SELECT FROM pg_namespace n, aclexplode(n.nspacl) a
                     WHERE n.nspname = 'awa' AND a.grantee <> n.nspowner
                       AND a.grantee = to_regrole(quote_ident(g.name)));
    FOREACH command IN ARRAY own_grants LOOP
        EXECUTE command;
    END LOOP;
END $$;
