-- name: function_grants
-- Returns the functions of the schema as JSON, each with the roles that may call it (0: PUBLIC).
-- bound: the catalog entries of the schema
SELECT coalesce(json_agg(function), '[]')::text
  FROM (SELECT p.oid, p.proname AS name, p.proargnames[:p.pronargs] AS parameters,
               p.prosecdef AS runs_as_owner,
               (SELECT json_agg(json_build_object('grantee', a.grantee,
                                                  'is_grantable', a.is_grantable))
                  FROM aclexplode(coalesce(p.proacl, acldefault('f', p.proowner))) a
                 WHERE a.grantee <> p.proowner) AS grants
          FROM pg_proc p WHERE p.pronamespace = 'awa'::regnamespace) function


-- name: pass_on_grants
-- Returns the script that gives the grants of dropped functions to their successors, or null.
-- bound: the catalog entries of the schema
-- params: functions (the result of function_grants before the migration)
-- A successor has the same name, and either is new or has the same first parameters. If it replaces
-- several signatures, it gets the grants of all, so that no role loses a call. The right to call a
-- function with one's own rights never becomes the right to act as the owner.
WITH former AS MATERIALIZED (
    SELECT * FROM json_to_recordset(%(functions)s::text::json)
                  f(oid oid, name name, parameters text[], runs_as_owner boolean, grants json)
), inherited AS (
    SELECT successor.oid::regprocedure AS successor, given.grantee, given.is_grantable, age.is_new
      FROM former dropped
      JOIN pg_proc successor
        ON successor.proname = dropped.name AND successor.pronamespace = 'awa'::regnamespace
       AND successor.prosecdef = dropped.runs_as_owner
     CROSS JOIN LATERAL (SELECT successor.oid NOT IN (SELECT oid FROM former)) age(is_new)
      LEFT JOIN json_to_recordset(dropped.grants) given(grantee oid, is_grantable boolean) ON true
     WHERE NOT EXISTS (SELECT FROM pg_proc p WHERE p.oid = dropped.oid)
       AND (age.is_new
            OR successor.proargnames[:cardinality(dropped.parameters)] = dropped.parameters)
), commands AS (
    SELECT format('REVOKE ALL ON ROUTINE %%s FROM PUBLIC', successor) AS command
      FROM inherited WHERE is_new GROUP BY successor HAVING bool_or(grantee = 0) IS NOT TRUE
    UNION
    SELECT format('GRANT EXECUTE ON ROUTINE %%s TO %%s %%s', successor,
                  CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END,
                  CASE WHEN is_grantable THEN 'WITH GRANT OPTION' END)
      FROM inherited
     -- harden.sql has just closed these functions to PUBLIC.
     WHERE grantee <> 0 OR grantee = 0 AND successor NOT IN (SELECT awa.guarded_functions())
)
SELECT string_agg(command, ';') FROM commands
