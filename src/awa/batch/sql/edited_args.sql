-- Functions that compute a job's new arguments and keys for the kind edit_args. They work on the
-- text, because jsonb would reorder the fields and rewrite the numbers that the edit doesn't name.

-- Returns a document with a value at a path, or without that path if the value is null. Missing
-- objects on the way are created. Returns null if the path leads through another type of value, or
-- beyond the end of an array.
CREATE OR REPLACE FUNCTION awa.json_with(p_doc json, p_path text[], p_value json) RETURNS json
LANGUAGE plpgsql STABLE AS $$
DECLARE
    name constant text := p_path[1];
    type_ constant text := json_typeof(p_doc);
    old json;
    members text;
    pieces text[];
BEGIN
    IF cardinality(p_path) > 1 THEN
        old := p_doc #> ARRAY[name];
        IF old IS NULL AND p_value IS NULL THEN RETURN p_doc; END IF;
        p_value := awa.json_with(coalesce(old, '{}'), p_path[2:], p_value);
        IF p_value IS NULL THEN RETURN NULL; END IF;
    END IF;
    -- Without escapes, a field's name that occurs only once in the text can only be its key, and
    -- one that doesn't occur is new. Changing the text takes no query, which pays for short ones.
    IF type_ = 'object' AND p_value IS NOT NULL AND pg_column_size(p_doc) <= 2000
       AND strpos(p_doc::text, chr(92)) = 0 THEN
        pieces := string_to_array(p_doc::text, '"' || name || '"');
    END IF;
    old := CASE WHEN cardinality(pieces) = 2 THEN p_doc -> name END;
    IF starts_with(pieces[2], ':' || old::text) AND name ~ '^[[:alnum:]_]' THEN
        members := concat(pieces[1], '"', name, '":', p_value,
                          substr(pieces[2], length(old::text) + 2));
    ELSIF cardinality(pieces) = 1 AND pieces[1] LIKE '{"%}' THEN
        members := concat(left(pieces[1], -1), ',', to_json(name), ':', p_value, '}');
    ELSIF type_ = 'object' THEN
        SELECT string_agg(to_json(e.key)::text || ':'
                          || CASE e.key WHEN name THEN p_value ELSE e.value END::text, ','),
               max(e.value::text COLLATE "C") FILTER (WHERE e.key = name)
          INTO members, old FROM json_each(p_doc) e;
        IF old IS NULL THEN
            members := concat_ws(',', members, to_json(name)::text || ':' || p_value::text);
        END IF;
        members := '{' || coalesce(members, '') || '}';
    ELSIF type_ = 'array' AND name ~ '^[0-9]{1,9}$' AND p_doc #> ARRAY[name] IS NOT NULL THEN
        old := p_doc #> ARRAY[name];
        SELECT '[' || coalesce(string_agg(CASE e.n - 1 WHEN name::int THEN p_value
                                               ELSE e.value END::text, ','), '') || ']'
          INTO members FROM json_array_elements(p_doc) WITH ORDINALITY e(value, n);
    ELSIF p_value IS NULL THEN
        RETURN p_doc;
    ELSIF type_ = 'null' THEN
        RETURN awa.json_with('{}', ARRAY[name], p_value);
    ELSE
        RETURN NULL;
    END IF;
    -- The values of a spec are printed by jsonb.
    IF old::text IS NOT DISTINCT FROM p_value::text
       OR cardinality(p_path) = 1 AND old::jsonb::text = p_value::text THEN RETURN p_doc; END IF;
    RETURN members::json;
END $$;

-- Returns the steps of a spec in their order: rename, remove, set. A step gives a path the value
-- of its source, or else its own value. Without both, it removes the path.
CREATE OR REPLACE FUNCTION awa.edit_steps(p_spec jsonb)
RETURNS TABLE (paths text[], sources text[], new_values json[])
LANGUAGE sql IMMUTABLE AS $$
    SELECT array_agg(s.path), array_agg(s.source), array_agg(s.value)
      FROM (SELECT 1 AS nth, r.value AS path, r.key AS source, NULL::json AS value
              FROM jsonb_each_text(p_spec -> 'rename') r
            UNION ALL
            SELECT 2, r, NULL, NULL FROM jsonb_array_elements_text(p_spec -> 'remove') r
            UNION ALL
            SELECT 3, v.key, NULL, v.value::json FROM jsonb_each(p_spec -> 'set') v
             ORDER BY nth) s;
$$;

-- Returns the arguments after the steps of awa.edit_steps, or null if they can't be applied.
CREATE OR REPLACE FUNCTION awa.edited_args(p_args json, p_paths text[], p_sources text[],
                                           p_values json[]) RETURNS json
LANGUAGE plpgsql STABLE STRICT AS $$
DECLARE
    doc json := p_args;
    value json;
    nul text;
    stand_in text;
BEGIN
    FOR n IN 1 .. cardinality(p_paths) LOOP
        value := p_values[n];
        IF p_sources[n] IS NOT NULL THEN
            value := doc #> string_to_array(p_sources[n], '.');
            CONTINUE WHEN value IS NULL;
            doc := awa.json_with(doc, string_to_array(p_sources[n], '.'), NULL);
        END IF;
        doc := awa.json_with(doc, string_to_array(p_paths[n], '.'), value);
        EXIT WHEN doc IS NULL;
    END LOOP;
    RETURN doc;
EXCEPTION WHEN data_exception OR program_limit_exceeded THEN
    -- PostgreSQL stores NUL characters in json, but none of its functions reads them.
    nul := chr(92) || 'u0000';
    stand_in := chr(92) || 'u0001_awa_nul';
    IF strpos(p_args::text, nul) = 0 OR strpos(p_args::text, stand_in) > 0 THEN RETURN NULL; END IF;
    RETURN replace(awa.edited_args(replace(p_args::text, nul, stand_in)::json, p_paths, p_sources,
                                   p_values)::text, stand_in, nul)::json;
END $$;

-- Returns whether a task receives the argument at a path.
-- params: its parameters, as core/tasks/parameters.py describes them; the path
CREATE OR REPLACE FUNCTION awa.receives_path(p_accepted jsonb, p_path text[]) RETURNS boolean
LANGUAGE plpgsql IMMUTABLE STRICT AS $$
BEGIN
    RETURN CASE
        WHEN cardinality(p_path) = 0 THEN true
        WHEN p_accepted ? 'members' THEN EXISTS (
            SELECT FROM jsonb_array_elements(p_accepted -> 'members') member
             WHERE awa.receives_path(member, p_path))
        WHEN p_accepted ? 'items' THEN awa.receives_path(p_accepted -> 'items', p_path[2:])
        WHEN p_accepted -> 'fields' ? p_path[1]
            THEN awa.receives_path(p_accepted -> 'fields' -> p_path[1], p_path[2:])
        ELSE p_accepted ->> 'type' = 'any' OR p_accepted @> '{"extra": "allow"}' END;
END $$;

-- Returns whether the journal of a workflow still fits after an edit: the edit only removes
-- arguments, and the workflow lacks each of them, or has its value as the default.
-- index: task_keys and deferred_jobs primary keys
-- params: the job, its kind, and its arguments before the edit; the spec of edit_args
CREATE OR REPLACE FUNCTION awa.keeps_journal(p_job bigint, p_kind text, p_args json, p_spec jsonb)
RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF (p_spec ? 'remove') IS NOT TRUE THEN RETURN false; END IF;
    RETURN NOT EXISTS (
        SELECT FROM awa.edit_steps(p_spec) steps
         CROSS JOIN unnest(steps.paths, steps.sources, steps.new_values) step(path, source, value)
         CROSS JOIN string_to_array(step.path, '.') names
          LEFT JOIN awa.task_keys task ON task.kind = p_kind
         WHERE step.source IS NOT NULL OR step.value IS NOT NULL
            OR awa.receives_path(task.parameters::jsonb, names)
               -- The description may be that of a version whose workers are gone.
               AND NOT EXISTS (SELECT FROM awa.deferred_jobs d
                                WHERE d.job_id = p_job AND d.unknown_until = d.run_at
                                  AND d.errors -> -1 -> 'arguments' ? step.path)
               AND nullif(awa.readable_args(p_args) #> names,
                          task.args_form -> 'defaults' -> step.path) IS NOT NULL);
END $$;

-- Returns what follows the flags in a stored unique key, for a call in the scope of another key.
-- params: that key; then as awa.unique_recipe
CREATE OR REPLACE FUNCTION awa.key_in_scope(p_recipe bytea, p_kind text, p_args json, p_opts jsonb,
                                            p_at timestamptz) RETURNS bytea
LANGUAGE sql IMMUTABLE
    RETURN substr(awa.scoped_recipe(awa.unique_recipe(p_kind, p_args, p_opts, p_at),
                                    awa.scope_digest(p_recipe)), 3);

-- Returns the stored unique key of a job for a new kind or new arguments, or null if it can't be
-- computed.
-- params: the stored key; the old and the new kind; the old and the new arguments
-- The key doesn't contain the names of by_args or the length of by_period. The uniqueness options
-- of the old or the new task are used if they reproduce the old key.
CREATE OR REPLACE FUNCTION awa.changed_recipe(p_recipe bytea, p_old_kind text, p_kind text,
                                              p_old json, p_new json) RETURNS bytea
LANGUAGE plpgsql STABLE STRICT AS $$
DECLARE
    flags constant int := get_byte(p_recipe, 1);
    at constant timestamptz := coalesce(awa.period_end(p_recipe) - interval '1 second', now());
    opts jsonb := jsonb_build_object('by_args', flags & 2 <> 0);
BEGIN
    -- An explicit key contains neither the kind nor the arguments.
    IF flags & 16 <> 0 OR flags & 6 = 0 AND p_kind = p_old_kind THEN RETURN p_recipe; END IF;
    IF flags & 12 <> 0 THEN
        SELECT k.unique_opts INTO opts FROM awa.task_keys k
         WHERE k.kind IN (p_old_kind, p_kind) AND awa.is_recipe_of(
               p_recipe, p_old_kind, p_old, k.kind, k.unique_opts, at) LIMIT 1;
        IF opts IS NULL THEN RETURN NULL; END IF;
    END IF;
    IF flags & 6 <> 0 THEN p_new := awa.completed_args(p_kind, p_new); END IF;
    RETURN substr(p_recipe, 1, 2) || awa.key_in_scope(p_recipe, p_kind, p_new, opts, at);
EXCEPTION WHEN invalid_parameter_value THEN  -- the arguments lack a field of by_args
    RETURN NULL;
END $$;

-- Returns whether a task's uniqueness options produce a job's stored unique key.
-- params: the job's key, kind and arguments; the task's kind and options; a time in the period
CREATE OR REPLACE FUNCTION awa.is_recipe_of(p_recipe bytea, p_kind text, p_args json, p_task text,
                                            p_opts jsonb, p_at timestamptz) RETURNS boolean
LANGUAGE plpgsql STABLE STRICT COST 1000 AS $$
BEGIN
    IF awa.key_in_scope(p_recipe, p_kind, awa.completed_args(p_task, p_args), p_opts, p_at)
       = substr(p_recipe, 3) THEN RETURN true; END IF;
    -- The job may be older than the description of its task.
    RETURN awa.key_in_scope(p_recipe, p_kind, p_args, p_opts, p_at) = substr(p_recipe, 3);
EXCEPTION WHEN invalid_parameter_value THEN
    RETURN false;
END $$;

-- Returns the concurrency key of a job for new arguments, or null if it can't be computed. The
-- template of the task is used if it reproduces the old key.
CREATE OR REPLACE FUNCTION awa.edited_key(p_key text, p_kind text, p_old json, p_new json)
RETURNS text
LANGUAGE plpgsql STABLE STRICT AS $$
DECLARE
    template constant text := (SELECT k.concurrency_key FROM awa.task_keys k WHERE k.kind = p_kind);
    old_key text := '';
    new_key text := '';
    suffix constant text := coalesce(substring(p_key FROM '@scope-[0-9a-f]{16}$'), '');
    part text[];
BEGIN
    FOR part IN SELECT regexp_matches(template, '([^{]+)|[{]([^}]*)[}]', 'g') LOOP
        old_key := old_key || coalesce(part[1], p_old ->> part[2]);
        new_key := new_key || coalesce(part[1], CASE WHEN json_typeof(p_new -> part[2])
                                                IN ('string', 'number') THEN p_new ->> part[2] END);
    END LOOP;
    new_key := new_key || suffix;  -- see awa.scope_suffix
    RETURN CASE WHEN old_key || suffix = p_key AND length(new_key) >= 1 AND length(new_key) <= 200
                THEN new_key END;
EXCEPTION WHEN data_exception THEN  -- NUL characters
    RETURN NULL;
END $$;

-- Returns a number by which an undo recognises the arguments that an edit has left.
CREATE OR REPLACE FUNCTION awa.args_digest(p_args json) RETURNS bigint
LANGUAGE sql IMMUTABLE RETURN hashtextextended(p_args::text COLLATE "C", 0);
