-- Functions for the uniqueness options of jobs (`recipe` in the names of functions and parameters).
-- They are encoded in a job's column unique_key: one byte with a bit for each state in which the
-- job holds its key, one byte of flags, a digest of 32 bytes, with by_period the end of the period
-- (8 bytes), and with a scope its digest (16 bytes). The key is computed from this value and the
-- job's queue, so moving a job changes only its row.

-- Returns the bit of a state, or 0 for anything that isn't a job state.
CREATE OR REPLACE FUNCTION awa.state_bit(p_state text) RETURNS int
LANGUAGE sql IMMUTABLE
    RETURN coalesce(1 << (array_position(
        ARRAY['scheduled', 'available', 'running', 'completed', 'retryable', 'failed', 'cancelled',
              'waiting_external'], p_state) - 1), 0);

-- Returns whether a job holds its key in this state. Null if the job isn't unique.
CREATE OR REPLACE FUNCTION awa.holds_key_in(p_recipe bytea, p_state text) RETURNS boolean
LANGUAGE sql IMMUTABLE
    RETURN get_byte(p_recipe, 0) & awa.state_bit(p_state) <> 0;

-- Returns whether a job takes or releases its key when it is claimed. Null if the job isn't unique.
CREATE OR REPLACE FUNCTION awa.claim_changes_key(p_recipe bytea) RETURNS boolean
LANGUAGE sql IMMUTABLE
    RETURN get_byte(p_recipe, 0) & (awa.state_bit('available') | awa.state_bit('running'))
           IN (awa.state_bit('available'), awa.state_bit('running'));

-- Returns whether these uniqueness options belong to a debounced job. Null if the job isn't unique.
CREATE OR REPLACE FUNCTION awa.is_debounced(p_recipe bytea) RETURNS boolean
LANGUAGE sql IMMUTABLE
    RETURN get_byte(p_recipe, 1) & 32 <> 0;

-- Returns the key that a job with these uniqueness options holds in this queue.
-- STABLE like convert_to, because it would otherwise not be inlined.
CREATE OR REPLACE FUNCTION awa.held_key(p_recipe bytea, p_queue text) RETURNS bytea
LANGUAGE sql STABLE
    RETURN CASE WHEN get_byte(p_recipe, 1) & 1 = 1
           THEN sha256(substr(p_recipe, 3, 32) || convert_to(p_queue, 'UTF8'))
                ELSE substr(p_recipe, 3, 32) END;

-- Returns the end of the period that a job is unique in. Null without by_period.
CREATE OR REPLACE FUNCTION awa.period_end(p_recipe bytea) RETURNS timestamptz
LANGUAGE sql IMMUTABLE
    RETURN CASE WHEN length(p_recipe) IN (42, 58) THEN
        to_timestamp(('x' || encode(substr(p_recipe, 35, 8), 'hex'))::bit(64)::bigint) END;

-- Returns the values that the context in a job's metadata has for these keys, without nulls.
-- params: the metadata; a JSON array of keys
CREATE OR REPLACE FUNCTION awa.context_values(p_metadata jsonb, p_keys jsonb) RETURNS jsonb
LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
    chosen jsonb := '{}';
    given jsonb;
BEGIN
    FOR n IN 0 .. jsonb_array_length(p_keys) - 1 LOOP
        given := p_metadata -> '_awa_context' -> (p_keys ->> n);
        IF given <> 'null' THEN chosen := chosen || jsonb_build_object(p_keys ->> n, given); END IF;
    END LOOP;
    RETURN chosen;
END $$;

-- Returns a job's scope, such as {"tenant": "acme"}. It is empty if the job is nobody's work, and
-- null if its producer has declared no scope.
CREATE OR REPLACE FUNCTION awa.scope_of(p_metadata jsonb) RETURNS jsonb
LANGUAGE sql IMMUTABLE
    RETURN CASE WHEN jsonb_typeof(p_metadata -> '_awa_scope') = 'array'
                THEN awa.context_values(p_metadata, p_metadata -> '_awa_scope') END;

-- Returns the digest of the scope in which a job is unique. It is empty if there is none.
CREATE OR REPLACE FUNCTION awa.scope_digest(p_recipe bytea) RETURNS bytea
LANGUAGE sql IMMUTABLE
    RETURN substr(p_recipe, CASE WHEN length(p_recipe) IN (42, 58) THEN 43 ELSE 35 END);

-- Confines the result of awa.unique_recipe to the scope with this digest.
CREATE OR REPLACE FUNCTION awa.scoped_recipe(p_recipe bytea, p_digest bytea) RETURNS bytea
LANGUAGE sql IMMUTABLE
    RETURN CASE WHEN length(p_digest) = 0 THEN p_recipe
                ELSE overlay(p_recipe PLACING sha256(substr(p_recipe, 3, 32) || p_digest) FROM 3)
                     || p_digest END;

-- Returns the end of a debounced job's concurrency key, so that scopes don't wait for each other.
CREATE OR REPLACE FUNCTION awa.scope_suffix(p_recipe bytea) RETURNS text
LANGUAGE sql IMMUTABLE
    RETURN coalesce(
        '@scope-' || nullif(encode(substr(awa.scope_digest(p_recipe), 1, 8), 'hex'), ''), '');

-- Encodes the uniqueness options of a job (see awa.check_unique_opts).
-- params: kind, args, options, the time that decides the period (run_at of a new job, or now)
-- Arguments are compared as jsonb prints them: the order of fields doesn't matter, but 1 and 1.0
-- differ. An explicit key replaces kind and arguments. An export writes the whole encoded value as
-- a key.
CREATE OR REPLACE FUNCTION awa.unique_recipe(p_kind text, p_args json, p_opts jsonb,
                                             p_at timestamptz) RETURNS bytea
LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
    by_args constant jsonb := coalesce(p_opts -> 'by_args', to_jsonb(NOT p_opts ? 'key'));
    mask int := awa.state_bit('scheduled') | awa.state_bit('available') | awa.state_bit('running')
                | awa.state_bit('retryable') | awa.state_bit('waiting_external');
    flags int := CASE by_args WHEN 'true' THEN 2 WHEN 'false' THEN 0 ELSE 4 END;
    period_s bigint;
    period_no numeric;
    period_end bytea := '';
    parts jsonb;
BEGIN
    IF p_opts ?| '{by_queue,by_period,by_states,key,debounce}' THEN
        IF p_opts ->> 'key' ~ '^_awa_stored:[0-9a-f]{68}([0-9a-f]{16}){0,3}$' THEN
            RETURN decode(split_part(p_opts ->> 'key', ':', 2), 'hex');
        END IF;
        flags := flags + CASE WHEN p_opts -> 'by_queue' = 'true' THEN 1 ELSE 0 END
                       + CASE WHEN p_opts ? 'by_period' THEN 8 ELSE 0 END
                       + CASE WHEN p_opts ? 'key' THEN 16 ELSE 0 END
                       + CASE WHEN p_opts ? 'debounce' THEN 32 ELSE 0 END;
        IF p_opts ? 'key' THEN p_kind := NULL; END IF;
        IF p_opts ? 'by_period' THEN
            period_s := p_opts -> 'by_period';
            period_no := floor(extract(epoch FROM p_at) / period_s);
            mask := mask | awa.state_bit('completed');
            IF isfinite(p_at) THEN
                period_end := int8send(((period_no + 1) * period_s)::bigint);
            END IF;
        END IF;
        IF p_opts ? 'by_states' THEN
            SELECT bit_or(awa.state_bit(s)) INTO mask
              FROM jsonb_array_elements_text(p_opts -> 'by_states') s;
        END IF;
    END IF;
    IF by_args = 'false' THEN
        parts := jsonb_build_array(p_kind, p_opts -> 'key', period_s, period_no);
    ELSE
        parts := jsonb_build_array(p_kind, p_opts -> 'key', period_s, period_no,
                                   awa.unique_args(p_args, by_args));
    END IF;
    RETURN set_byte(set_byte(decode('0000', 'hex'), 0, mask), 1, flags)
        || sha256(convert_to(parts::text, 'UTF8')) || period_end;
END $$;

-- Returns the arguments that the key depends on. Raises an error for a named field that they lack:
-- a misspelt name would make all jobs of the kind equal.
CREATE OR REPLACE FUNCTION awa.unique_args(p_args json, p_by_args jsonb) RETURNS jsonb
LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
    args jsonb;
    field text;
    chosen jsonb;
BEGIN
    IF p_by_args <> 'true' AND json_typeof(p_args) <> 'object' THEN
        RAISE EXCEPTION 'by_args requires arguments that are a JSON object, got %',
            left(p_args::text, 60)
            USING ERRCODE = '22023';
    END IF;
    BEGIN
        args := p_args::jsonb;
    EXCEPTION WHEN data_exception OR program_limit_exceeded THEN
        RAISE EXCEPTION 'these arguments can''t be compared: %', SQLERRM
            USING ERRCODE = '22023',
            HINT = 'jsonb can''t store NUL characters or such large numbers. '
                'Set unique_opts.key instead.';
    END;
    IF p_by_args = 'true' THEN RETURN args; END IF;
    FOR n IN 0 .. jsonb_array_length(p_by_args) - 1 LOOP
        field := p_by_args ->> n;
        IF NOT args ? field THEN
            RAISE EXCEPTION 'unique_opts: by_args names the field %, which these arguments lack',
                quote_literal(field) USING ERRCODE = '22023',
                HINT = awa.advise_name(field, ARRAY(SELECT jsonb_object_keys(args)));
        END IF;
        chosen := coalesce(chosen, '{}') || jsonb_build_object(field, args -> field);
    END LOOP;
    RETURN chosen;
END $$;

-- Returns a hint for an unknown name: the most similar known name, or a list of known names.
CREATE OR REPLACE FUNCTION awa.advise_name(p_name text, p_known text[]) RETURNS text
LANGUAGE sql IMMUTABLE AS $$
    WITH pairs AS (
        SELECT w.word, w.word IS NULL AS is_ours,
               lower(substr(' ' || coalesce(w.word, p_name) || ' ', i, 2)) AS pair
          FROM (SELECT NULL::text AS word UNION ALL SELECT unnest(p_known)) w
         CROSS JOIN LATERAL generate_series(1, least(length(coalesce(w.word, p_name)), 100) + 1) i
    ), nearness AS (
        SELECT k.word, 2.0 * count(DISTINCT k.pair) FILTER (WHERE k.pair IN (SELECT o.pair
            FROM pairs o WHERE o.is_ours))
               / (count(DISTINCT k.pair) + (SELECT count(DISTINCT o.pair) FROM pairs o
                                             WHERE o.is_ours)) AS near
          FROM pairs k WHERE NOT k.is_ours GROUP BY k.word
    )
    SELECT coalesce((SELECT format('Did you mean %L?', n.word) FROM nearness n WHERE n.near >= 0.5
                      ORDER BY n.near DESC, n.word LIMIT 1),
                    CASE WHEN p_known = '{}' THEN 'They have no fields.'
                         ELSE 'They have ' || array_to_string(p_known[:20], ', ') || '.' END);
$$;

-- Raises an error for invalid uniqueness options. All are optional: by_args (true, false or field
-- names), by_queue, by_period (seconds), by_states (in which the job holds its key), key (a text
-- instead of kind and arguments) and on_conflict (reject, replace or ignore). Debounced tasks add
-- debounce (seconds and max_seconds).
CREATE OR REPLACE FUNCTION awa.check_unique_opts(p_opts jsonb) RETURNS void
LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
    fields constant text[] := '{by_args,by_queue,by_period,by_states,key,on_conflict}';
    wrong text;
BEGIN
    IF jsonb_typeof(p_opts) <> 'object' THEN
        RAISE EXCEPTION 'unique_opts must be a JSON object, got %',
            jsonb_typeof(p_opts) USING ERRCODE = '22023';
    END IF;
    IF p_opts - 'debounce' - fields <> '{}' THEN
        SELECT k INTO wrong FROM jsonb_object_keys(p_opts - 'debounce' - fields) k LIMIT 1;
        RAISE EXCEPTION 'unknown field % in unique_opts', quote_literal(wrong)
            USING ERRCODE = '22023',
                HINT = 'Expected one of ' || array_to_string(fields, ', ') || '.';
    END IF;
    IF NOT (jsonb_typeof(p_opts -> 'by_args') = 'boolean'
            OR awa.is_list_of_texts(p_opts -> 'by_args')) THEN
        wrong := 'by_args must be true, false or a list of field names';
    ELSIF p_opts ->> 'on_conflict' NOT IN ('reject', 'replace', 'ignore') THEN
        wrong := 'on_conflict must be reject, replace or ignore';
    ELSIF p_opts ?| '{by_queue,by_period,by_states,key,debounce}' THEN
        wrong := CASE
            WHEN jsonb_typeof(p_opts -> 'by_queue') <> 'boolean'
                THEN 'by_queue must be true or false'
            WHEN NOT coalesce(p_opts ->> 'by_period' ~ '^[1-9][0-9]{0,8}$'
                              AND jsonb_typeof(p_opts -> 'by_period') = 'number',
                              NOT p_opts ? 'by_period')
                THEN 'by_period must be a whole number of seconds, 1 or more'
            WHEN NOT awa.is_list_of_texts(p_opts -> 'by_states')
              OR EXISTS (SELECT FROM jsonb_array_elements_text(p_opts -> 'by_states') s
                          WHERE awa.state_bit(s) = 0)
                THEN 'by_states must be a list of job states'
            WHEN jsonb_typeof(p_opts -> 'key') <> 'string'
              OR length(p_opts ->> 'key') NOT BETWEEN 1 AND 500
                THEN 'key must have 1 to 500 characters'
            WHEN p_opts ? 'key' AND p_opts -> 'by_args' <> 'false'
                THEN 'key replaces kind and arguments, so leave out by_args'
            WHEN p_opts ? 'debounce'
             AND (p_opts @@ '$.debounce.seconds > 0 && $.on_conflict == "replace"'
                  AND p_opts -> 'by_states' = '["scheduled", "available", "retryable"]') IS NOT TRUE
                THEN 'debounce is set by a task with awa.Debounce' END;
    END IF;
    IF wrong IS NOT NULL THEN
        RAISE EXCEPTION 'unique_opts: %', wrong USING ERRCODE = '22023';
    END IF;
END $$;

-- Returns whether the value is a non-empty JSON array of texts. Null if it is missing.
CREATE OR REPLACE FUNCTION awa.is_list_of_texts(p_list jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE
    RETURN p_list IS NULL OR (jsonb_typeof(p_list) = 'array' AND p_list <> '[]'
           AND NOT jsonb_path_exists(p_list, 'strict $[*] ? (@.type() != "string")'));
