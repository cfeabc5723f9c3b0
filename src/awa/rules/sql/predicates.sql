-- The predicates of args_match that a rule accepts. A claim evaluates them, and nothing can
-- interrupt that for a single job. So the work has to be limited beforehand.

-- Returns why core/query/json_path.py rejects a predicate, or null. A test compares the two.
CREATE OR REPLACE FUNCTION awa.predicate_problem(p_text text) RETURNS text
LANGUAGE plpgsql IMMUTABLE STRICT AS $$
DECLARE
    -- Each string becomes ~, which the grammar doesn't use.
    code constant text := regexp_replace(
        p_text, E'"([^"\\\\\\x01-\\x1f]|\\\\["\\\\/bfnrt]|\\\\u[0-9a-fA-F]{4})*"', '~', 'g');
    depth int := 0;  -- of parentheses, counted from the outermost filter
    mark text;
BEGIN
    IF length(p_text) > 1000 THEN
        RETURN 'at most 1000 characters';
    ELSIF code ~ E'["\\\\{}#'']|/\\*|\\$[\\w~]' THEN
        RETURN 'write strings in double quotes as in JSON, and use no variables or comments; '
               'an argument is named as in $.amount';
    ELSIF code ~* E'\\.\\s*(\\*|keyvalue\\s*\\()' THEN
        RETURN 'wildcards are not allowed; name each key, as in $.items[*].price > 5';
    ELSIF code ~* E'\\[(?!([\\s0-9*-]|last|to)*\\])' THEN
        RETURN 'expected one index or range, as in [0], [1 to last] or [*]';
    ELSIF code ~* E'\\m[0-9][0-9_.]*e[-+]?[0-9]' THEN
        RETURN 'write numbers without an exponent';
    ELSIF code ~* E'\\.\\s*(number|decimal)\\s*\\(' THEN
        RETURN 'use .double() to convert a string to a number';
    END IF;
    FOR mark IN SELECT captures[1] FROM regexp_matches(code, E'\\?\\s*\\(|[()$]', 'g') captures LOOP
        IF mark = '$' THEN
            IF depth > 0 THEN
                RETURN '$ is not allowed inside ? (...); use @ for the current item';
            END IF;
        ELSIF depth > 0 OR mark LIKE '?%' THEN
            depth := depth + CASE mark WHEN ')' THEN -1 ELSE 1 END;
        END IF;
    END LOOP;
    RETURN NULL;
END $$;

-- Returns what the regular expressions of a predicate cost: about their number of states, and
-- whether they have a back reference or a lookaround. These two take more than linear time.
CREATE OR REPLACE FUNCTION awa.regex_cost(p_predicate jsonpath, OUT states float8,
                                          OUT refers_back boolean, OUT looks_around boolean)
LANGUAGE plpgsql IMMUTABLE STRICT AS $$
DECLARE
    pattern text;
    size float8;
    factor float8;
    bound text[];
BEGIN
    states := 0; refers_back := false; looks_around := false;
    -- The expression also consumes the other strings, so that their contents aren't read as code.
    FOR pattern IN
        SELECT captures[2]::json #>> '{}'
          FROM regexp_matches(p_predicate::text,
                              E'(like_regex )?("(?:[^"\\\\]|\\\\.)*")( flag "[a-z]*")?',
                              'g') captures
         WHERE captures[1] IS NOT NULL AND strpos(coalesce(captures[3], ''), 'q') = 0
    LOOP
        -- Replace each escape with one plain character, except back references.
        pattern := regexp_replace(regexp_replace(pattern, E'\\\\\\\\', '_', 'g'),
                                  E'\\\\[^1-9]', '_', 'g');
        refers_back := refers_back OR pattern ~ E'\\\\[1-9]';
        looks_around := looks_around OR pattern ~ E'\\(\\?<?[=!]';
        size := length(pattern); factor := 1;
        -- A repeated character adds to the size, and a repeated group multiplies it.
        FOR bound IN SELECT regexp_matches(pattern, E'(\\)?)\\{(?:\\d*,)?(\\d{1,3}),?\\}', 'g') LOOP
            IF bound[1] = '' THEN
                size := size + bound[2]::int;
            ELSE
                factor := least(factor * greatest(bound[2]::int, 1), 1e9);
            END IF;
        END LOOP;
        states := states + size * factor;
    END LOOP;
END $$;

-- Returns why a rule can't have this predicate, or null.
CREATE OR REPLACE FUNCTION awa.rule_predicate_problem(p_text text) RETURNS text
LANGUAGE sql IMMUTABLE STRICT AS $$
    SELECT coalesce(awa.predicate_problem(p_text), CASE
        WHEN cost.refers_back THEN E'a regular expression with a back reference, such as \\1, can '
                                'take minutes for one job, and would stop the queue'
        WHEN cost.states > 5000 THEN 'the repetitions of the regular expression are too large, and '
                                  'would slow down the queue; use * or + instead of {n}' END)
      FROM awa.regex_cost(p_text::jsonpath) cost;
$$;

-- Raises an error unless the predicate is valid, and with p_in_rule also cheap enough for claims.
CREATE OR REPLACE FUNCTION awa.check_predicate(p_text text, p_in_rule boolean) RETURNS void
LANGUAGE plpgsql IMMUTABLE STRICT AS $$
DECLARE
    problem text;
BEGIN
    PERFORM awa.json_predicate(p_text);
    problem := CASE WHEN p_in_rule THEN awa.rule_predicate_problem(p_text)
                    ELSE awa.predicate_problem(p_text) END;
    IF problem IS NOT NULL THEN
        RAISE EXCEPTION '%', problem USING ERRCODE = '22023', COLUMN = 'args_match';
    END IF;
END $$;

-- Returns the largest arguments for which a claim evaluates a predicate, in bytes and in values.
-- Null means no limit. Comparing two paths takes the product of their numbers of values.
CREATE OR REPLACE FUNCTION awa.predicate_limits(p_text text, OUT max_bytes bigint,
                                                OUT max_values int)
LANGUAGE plpgsql IMMUTABLE STRICT AS $$
DECLARE
    cost constant record := awa.regex_cost(p_text::jsonpath);
BEGIN
    -- An older release may have stored a predicate that is refused now.
    max_bytes := CASE WHEN cost.refers_back THEN 200
                      ELSE least(5e7 / nullif(cost.states, 0),
                                 CASE WHEN awa.predicate_problem(p_text) IS NOT NULL THEN 4096
                                      WHEN cost.looks_around THEN 8192 END) END;
    -- Remove the strings, split the rest into conditions, and look for one with two paths.
    IF EXISTS (SELECT FROM regexp_split_to_table(
                               regexp_replace(p_text, E'"([^"\\\\]|\\\\.)*"', '', 'g'),
                               E'&&|\\|\\||\\?(?=[\\s(!]*(exists[\\s(]*)?@)') part
                WHERE part ~ '[$@].*[$@]') THEN
        max_values := 3000;
    END IF;
END $$;

-- Returns whether arguments exceed the limits of a predicate. Many jobs within the limits could
-- still use up a claim's time, so a statement that has run for long skips all but the small ones.
CREATE OR REPLACE FUNCTION awa.is_too_costly(p_args text, p_max_bytes bigint, p_max_values int)
RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    bytes constant float8 := octet_length(p_args);
    share float8 := bytes / greatest(p_max_bytes, 1);
BEGIN
    IF p_max_bytes IS NULL THEN share := 0; END IF;
    IF p_max_values IS NOT NULL THEN
        -- Counting commas estimates the number of values without parsing.
        share := greatest(share,
                          ((bytes - octet_length(replace(p_args, ',', ''))) / p_max_values) ^ 2);
    END IF;
    RETURN share > 1 OR share > 0.02 AND bytes > 1024
           AND clock_timestamp() - statement_timestamp() > least(
                   '2 s', nullif(current_setting('statement_timeout')::interval, '0') / 3);
END $$;
