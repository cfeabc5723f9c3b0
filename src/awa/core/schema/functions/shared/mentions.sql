-- Search for values in any part of a job: the filter field `anywhere`, and what an erasure reports.

-- Returns a regular expression for a value as a whole word. A word continues over a dot, so 17
-- isn't found in 170 or 17.5. Digits continue over the separators of dates and times, and an address
-- over the characters that its name may have.
CREATE OR REPLACE FUNCTION awa.word_pattern(p_value text) RETURNS text
LANGUAGE sql IMMUTABLE
    RETURN concat(
        CASE WHEN p_value ~ '^[[:alnum:]]' THEN '(?<![[:alnum:]]|[[:alnum:]][.])' END,
        CASE WHEN p_value ~ '^[[:alnum:]].*@' THEN '(?<![[:alnum:]][_+''-])' END,
        CASE WHEN p_value ~ '^[0-9]' THEN '(?<![0-9][:/-])' END,
        regexp_replace(p_value, E'[][\\\\^$.|?*+(){}]', E'\\\\\\&', 'g'),
        CASE WHEN p_value ~ '[[:alnum:]]$' THEN '(?![.]?[[:alnum:]])' END,
        CASE WHEN p_value ~ '@.*[[:alnum:]]$' THEN '(?!-[[:alnum:]])' END,
        CASE WHEN p_value ~ '[0-9]$' THEN '(?![:/-][0-9])' END);

-- Returns whether a text contains one of the values as a whole word, ignoring case.
CREATE OR REPLACE FUNCTION awa.text_mentions(p_text text, p_values text[]) RETURNS boolean
LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
    lowered text := lower(p_text COLLATE "default");
    unescaped text COLLATE "default";
    value text COLLATE "default";
BEGIN
    -- A text may be a URL or JSON itself, so it is also searched without their commonest escapes.
    IF strpos(lowered, E'\\') > 0 OR strpos(lowered, '%40') > 0 THEN
        unescaped := regexp_replace(replace(lowered, '%40', '@'), E'\\\\[nrt]', ' ', 'g');
    END IF;
    FOREACH value IN ARRAY p_values LOOP
        IF strpos(lowered, lower(value)) > 0 THEN
            IF lowered ~ awa.word_pattern(lower(value)) THEN RETURN true; END IF;
        END IF;
        IF strpos(unescaped, lower(value)) > 0 THEN
            IF unescaped ~ awa.word_pattern(lower(value)) THEN RETURN true; END IF;
        END IF;
    END LOOP;
    RETURN false;
END $$;

-- Returns the bytes of a base64 text, or null if it isn't one.
CREATE OR REPLACE FUNCTION awa.from_base64(p_text text) RETURNS bytea
LANGUAGE plpgsql IMMUTABLE STRICT AS $$
BEGIN
    RETURN decode(p_text, 'base64');
EXCEPTION WHEN data_exception THEN
    RETURN NULL;
END $$;

-- As awa.text_mentions, for the strings, numbers and keys of a document. It also reads the encoded
-- arguments that Celery's jobs have in secret_canvas and secret_body.
CREATE OR REPLACE FUNCTION awa.json_mentions(p_doc json, p_values text[]) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
DECLARE
    raw constant text := p_doc;
    doc jsonb;
BEGIN
    -- Most documents are excluded without parsing them.
    IF raw IS NULL OR strpos(raw, E'\\') = 0 AND strpos(raw, '"secret_body"') = 0
       AND NOT awa.text_mentions(replace(raw, '.0', ' '), p_values)
       AND NOT awa.text_mentions(raw, p_values) THEN
        RETURN false;
    END IF;
    doc := awa.readable_args(p_doc);
    IF doc IS NULL THEN RETURN awa.text_mentions(raw, p_values); END IF;
    RETURN EXISTS (
               SELECT FROM jsonb_path_query(doc, 'strict $.**') v
                WHERE CASE jsonb_typeof(v)
                      WHEN 'object' THEN EXISTS (SELECT FROM jsonb_object_keys(v) k
                                                  WHERE k !~ E'^[A-Za-z_]\\w*$'  -- not a name
                                                    AND awa.text_mentions(k, p_values))
                      WHEN 'number' THEN awa.list_key(v) = ANY (p_values)
                                         OR v::text = ANY (p_values)
                      WHEN 'string' THEN awa.text_mentions(v #>> '{}', p_values)
                           OR v #>> '{}' ~ E'^[[{]["{[].*\\\\u.*[]}]$'  -- JSON in a string
                              AND awa.bytes_mention(convert_to(v #>> '{}', 'UTF8'), p_values) END)
        OR awa.bytes_mention(convert_to(doc ->> 'secret_canvas', 'UTF8'), p_values)
        OR awa.bytes_mention(awa.from_base64(doc -> 'secret_body' ->> 0), p_values);
END $$;

-- As awa.json_mentions, for what a serializer of Celery has written. Of a stored state, only the
-- result counts. Binary formats have no words, so short values aren't searched in them.
CREATE OR REPLACE FUNCTION awa.bytes_mention(p_bytes bytea, p_values text[]) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
DECLARE
    binary_min_chars constant int := 5;
    doc jsonb;
BEGIN
    IF p_bytes IS NULL THEN RETURN false; END IF;
    BEGIN
        doc := awa.readable_args(convert_from(p_bytes, 'UTF8')::json);
    EXCEPTION WHEN data_exception OR program_limit_exceeded THEN
        doc := NULL;
    END;
    IF doc IS NOT NULL THEN
        RETURN awa.json_mentions(
            (CASE WHEN doc ?& '{status,result}' THEN doc -> 'result' ELSE doc END)::json, p_values);
    END IF;
    RETURN EXISTS (SELECT FROM unnest(p_values) v
                    WHERE length(v) >= binary_min_chars
                      AND position(convert_to(v, 'UTF8') IN p_bytes) > 0);
END $$;

-- Returns whether a job has one of the values in its arguments or errors, or in the arguments of
-- the Celery tasks that follow it.
CREATE OR REPLACE FUNCTION awa.row_mentions(p_args json, p_errors jsonb, p_metadata jsonb,
                                            p_values text[]) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
DECLARE
    canvas constant text := p_metadata #>> '{celery,_call,secret_canvas}';
BEGIN
    IF awa.json_mentions(p_args, p_values)
       OR canvas IS NOT NULL AND awa.bytes_mention(convert_to(canvas, 'UTF8'), p_values) THEN
        RETURN true;
    ELSIF (p_errors <> '[]') IS NOT TRUE THEN
        RETURN false;
    END IF;
    -- The frames of a traceback are code and line numbers. Its other lines are messages.
    RETURN EXISTS (SELECT FROM jsonb_array_elements(p_errors) e
                    WHERE awa.text_mentions(concat_ws(E'\n', e ->> 'error', regexp_replace(
                              e ->> 'traceback',
                              E'File "[^\\n]*", line [^\\n]*(\\n[ |]{4}[^\\n]*)?',
                              '', 'g')), p_values));
END $$;

-- Returns a text in which the values aren't found if they are only a part of a longer name, such as
-- acme in acme-eu or eu_acme. An ID with a digit may follow a word, as in customer-17, and
-- addresses have the rules of awa.word_pattern. JSON stays valid.
CREATE OR REPLACE FUNCTION awa.without_longer_names(p_text text, p_values text[]) RETURNS text
LANGUAGE plpgsql IMMUTABLE STRICT AS $$
DECLARE
    result text COLLATE "default" := p_text;
    value text COLLATE "default";
    quoted text COLLATE "default";
BEGIN
    FOREACH value IN ARRAY p_values LOOP
        CONTINUE WHEN strpos(lower(result), lower(value)) = 0
                      OR value ~ E'["\\\\@]|^[^[:alnum:]]';
        quoted := regexp_replace(value, '[][^$.|?*+(){}]', E'\\\\\\&', 'g');
        result := regexp_replace(
            result,
            concat('(?<![[:alnum:]])', quoted, '(?=[-_][[:alnum:]])',
                   CASE WHEN value !~ '[0-9]' THEN '|(?<=[[:alnum:]][-_])' || quoted END),
            E'\\&x', 'gi');
    END LOOP;
    RETURN result;
END $$;

-- As awa.json_mentions, without the longer names.
CREATE OR REPLACE FUNCTION awa.json_names(p_doc json, p_values text[]) RETURNS boolean
LANGUAGE sql STABLE
    RETURN CASE WHEN awa.json_mentions(p_doc, p_values) THEN awa.json_mentions(
                    awa.without_longer_names(p_doc::text, p_values)::json, p_values) ELSE false END;

-- As awa.text_mentions, without the longer names.
CREATE OR REPLACE FUNCTION awa.text_names(p_text text, p_values text[]) RETURNS boolean
LANGUAGE sql IMMUTABLE
    RETURN awa.text_mentions(awa.without_longer_names(p_text, p_values), p_values);

-- What other tables keep of a job, apart from job_results: Celery's result, the responses to its
-- callbacks, and the steps and signals of a workflow. The results of children belong to them.
CREATE OR REPLACE VIEW awa.job_records (job_id, doc, bytes) AS
SELECT r.job_id, NULL::json, r.value FROM awa.celery_results r
UNION ALL SELECT c.job_id, json_build_array(c.payload, c.error), NULL FROM awa.callbacks c
UNION ALL SELECT s.workflow_id, s.value, NULL FROM awa.workflow_steps s
           WHERE s.children IS NULL AND s.key NOT LIKE '%!'
UNION ALL SELECT s.workflow_id, s.payload, NULL FROM awa.workflow_signals s;

-- As awa.row_mentions, for these records and the result.
-- index: each table's index on job_id or workflow_id
-- bound: the records of one job
CREATE OR REPLACE FUNCTION awa.records_mention(p_id bigint, p_state text, p_values text[])
RETURNS boolean
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
BEGIN
    -- A statement of its own, because opening the partitions costs more than all the rest.
    IF p_state = 'completed' THEN
        IF EXISTS (SELECT FROM (SELECT k.value FROM awa.job_results k WHERE k.job_id = p_id
                                OFFSET 0) r WHERE awa.json_mentions(r.value, p_values)) THEN
            RETURN true;
        END IF;
    END IF;
    RETURN EXISTS (
        SELECT FROM (SELECT * FROM awa.job_records k WHERE k.job_id = p_id OFFSET 0) r
         WHERE awa.json_mentions(r.doc, p_values) OR awa.bytes_mention(r.bytes, p_values));
END $$;
