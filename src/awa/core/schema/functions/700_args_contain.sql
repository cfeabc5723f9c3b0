-- Returns whether the arguments contain a JSON value, for the filter field args_contains. The type
-- json can store what jsonb can't (NUL characters, very large numbers). Such arguments contain
-- nothing, instead of ending a query over a million other jobs.
CREATE OR REPLACE FUNCTION awa.args_contain(p_args json, p_wanted jsonb) RETURNS boolean
LANGUAGE plpgsql IMMUTABLE STRICT AS $$
BEGIN
    RETURN p_args::jsonb @> p_wanted;
EXCEPTION WHEN data_exception OR program_limit_exceeded THEN
    RETURN false;
END $$;

-- As awa.args_contain, for the filter field args_match. Missing keys and wrong types don't match.
CREATE OR REPLACE FUNCTION awa.args_match(p_args json, p_predicate jsonpath) RETURNS boolean
LANGUAGE plpgsql STABLE STRICT AS $$
BEGIN
    RETURN jsonb_path_match_tz(p_args::jsonb, p_predicate, silent => true) IS TRUE;
EXCEPTION WHEN data_exception OR program_limit_exceeded THEN
    RETURN false;
END $$;

-- Returns whether filters parse these arguments by default. See unless_large in core/db/catalog.py.
CREATE OR REPLACE FUNCTION awa.args_are_small(p_args json) RETURNS boolean
LANGUAGE sql STABLE
    RETURN CASE WHEN pg_column_size(p_args) <= 4096 THEN true
                WHEN pg_column_compression(p_args) IS NULL THEN pg_column_size(p_args) <= 1048576
                WHEN pg_column_size(p_args) > 262144 THEN false
                ELSE octet_length(p_args::text) <= 1048576 END;

-- Parses the value of args_match. Rejects other paths than predicates, which would match nothing.
CREATE OR REPLACE FUNCTION awa.json_predicate(p_text text) RETURNS jsonpath
LANGUAGE plpgsql IMMUTABLE STRICT AS $$
DECLARE
    parsed jsonpath;
BEGIN
    parsed := p_text::jsonpath;
    -- Only predicates can be negated.
    PERFORM ('!(' || regexp_replace(parsed::text, '^strict ', '') || ')')::jsonpath;
    RETURN parsed;
EXCEPTION WHEN syntax_error OR data_exception OR feature_not_supported THEN
    RAISE EXCEPTION '%', CASE WHEN parsed IS NULL THEN SQLERRM
                              ELSE 'expected a condition, got a path that selects values' END
        USING ERRCODE = '22023', COLUMN = 'args_match',
              HINT = 'write a predicate such as $.amount > 100, $.paid == true or exists($.coupon)';
END $$;
