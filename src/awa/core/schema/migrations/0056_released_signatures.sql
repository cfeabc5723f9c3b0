-- awa.claim and awa.record_change get the signatures of both 1.0.0 and 1.1.0. Each new signature
-- starts with the grants of the existing one. The definitions then fill in the empty functions.
--
-- The defaults of 1.1.0 would make short calls ambiguous, and only DROP could remove them. So that
-- function gets an internal name, with which the views and functions that depend on it still work.
DO $$
DECLARE
    family record;
    released regprocedure;
    grants text[];
    signature text;
    grantee text;
BEGIN
    FOR family IN SELECT * FROM (VALUES
        ('claim_jobs', 'SETOF awa.claimed_job', ARRAY[
            'awa.claim(text, int, uuid, float8)',
            'awa.claim(text, int, uuid, float8, text[], jsonb)',
            'awa.claim(bpchar, int, uuid, float8, text[], jsonb)'],
            'awa.claim_jobs(text, int, uuid, float8, text[], jsonb)'),
        ('add_job_change', 'void', ARRAY[
            'awa.record_change(bigint, text, text)',
            'awa.record_change(bigint, text, text, text[])'],
            'awa.add_job_change(bigint, text, text, text[])')
        ) f(internal_name, result, signatures, internal)
    LOOP
        released := coalesce(to_regprocedure(family.signatures[1]),
                             to_regprocedure(family.signatures[2]));
        CONTINUE WHEN released IS NULL OR to_regprocedure(family.internal) IS NOT NULL;
        grants := ARRAY(
            SELECT concat(CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END,
                          CASE WHEN a.is_grantable THEN ' WITH GRANT OPTION' END)
              FROM pg_proc p, aclexplode(coalesce(p.proacl, acldefault('f', p.proowner))) a
             WHERE p.oid = released AND a.grantee <> p.proowner);
        IF released = to_regprocedure(family.signatures[2]) THEN
            EXECUTE format('ALTER FUNCTION %s RENAME TO %I', released, family.internal_name);
        END IF;
        FOREACH signature IN ARRAY family.internal || family.signatures LOOP
            CONTINUE WHEN to_regprocedure(signature) IS NOT NULL;
            EXECUTE format('CREATE FUNCTION %s RETURNS %s LANGUAGE plpgsql AS %L',
                           signature, family.result, 'BEGIN END');
            -- The internal function is as open as any new one, so that later grants suffice too.
            IF has_function_privilege('public', signature, 'EXECUTE') THEN
                EXECUTE format('REVOKE ALL ON FUNCTION %s FROM PUBLIC;'
                               'GRANT EXECUTE ON FUNCTION %s TO PUBLIC', signature, family.internal);
            END IF;
            FOREACH grantee IN ARRAY grants LOOP
                EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO %s', signature, grantee);
            END LOOP;
        END LOOP;
    END LOOP;
END $$;
