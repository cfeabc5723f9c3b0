-- Selection by a list: the filter fields args_in, context_in, metadata_in and ids_in.
-- See docs/internals/operations.md#lists.

-- Returns the text that is compared: 17 for 17, "17", 17.0 and "17.0". Null for other types than
-- numbers and strings. As key_of in core/query/listed.py.
CREATE OR REPLACE FUNCTION awa.list_key(p_value jsonb) RETURNS text
LANGUAGE sql IMMUTABLE
    RETURN CASE jsonb_typeof(p_value)
           WHEN 'number' THEN trim_scale(p_value::numeric)::text
           WHEN 'string' THEN CASE WHEN p_value #>> '{}' LIKE '%.%0'
                                    AND p_value #>> '{}' ~ '^-?(0|[1-9][0-9]*)[.]0+$'
                                   THEN split_part(p_value #>> '{}', '.', 1)
                                   ELSE p_value #>> '{}' END END;

-- Returns the key of one argument. Null if it is missing, or as in awa.args_contain.
CREATE OR REPLACE FUNCTION awa.arg_key(p_args json, p_path text) RETURNS text
LANGUAGE plpgsql IMMUTABLE STRICT AS $$
DECLARE
    part jsonb;
BEGIN
    part := p_args #> string_to_array(p_path, '.');
    RETURN awa.list_key(part);
EXCEPTION WHEN data_exception OR program_limit_exceeded OR feature_not_supported THEN
    RETURN awa.list_key(awa.readable_args(p_args) #> string_to_array(p_path, '.'));
END $$;

-- Returns the key that a list is compared with: as awa.arg_key, or else true or false.
CREATE OR REPLACE FUNCTION awa.listed_key(p_args json, p_path text) RETURNS text
LANGUAGE plpgsql IMMUTABLE STRICT AS $$
DECLARE
    part jsonb;
BEGIN
    BEGIN
        part := p_args #> string_to_array(p_path, '.');
    EXCEPTION WHEN data_exception OR program_limit_exceeded OR feature_not_supported THEN
        part := awa.readable_args(p_args) #> string_to_array(p_path, '.');
    END;
    RETURN CASE jsonb_typeof(part) WHEN 'boolean' THEN part::text ELSE awa.list_key(part) END;
END $$;

-- Returns the distinct keys of a JSON array, in order.
CREATE OR REPLACE FUNCTION awa.list_keys(p_values jsonb) RETURNS text[]
LANGUAGE sql IMMUTABLE
    RETURN ARRAY(SELECT DISTINCT awa.list_key(v.value) COLLATE "C"
                   FROM jsonb_array_elements(p_values) v ORDER BY 1);

-- Returns the names that lead to context:PATH or meta:PATH in a job's metadata. Null for any other
-- `per`. As stored_path in core/query/paths.py.
CREATE OR REPLACE FUNCTION awa.metadata_path(p_per text) RETURNS text[]
LANGUAGE sql IMMUTABLE
    RETURN string_to_array(
        CASE WHEN starts_with(p_per, 'context:') THEN '_awa_context.' || substr(p_per, 9)
             WHEN starts_with(p_per, 'meta:') THEN substr(p_per, 6) END, '.');

-- Returns the value that the names of a path read in a context or in metadata, or null. A key can
-- be one name, or several with dots between them. Of the readings that lead to a value other than
-- null, the one with the shortest first key wins. As keys_at in core/query/paths.py.
-- bound: one call for each object on the way, which it reaches by a key that exists
CREATE OR REPLACE FUNCTION awa.value_at(p_document jsonb, p_names text[]) RETURNS jsonb
LANGUAGE plpgsql IMMUTABLE STRICT AS $$
DECLARE
    part jsonb;
BEGIN
    FOR taken IN 1 .. cardinality(p_names) - 1 LOOP
        part := p_document #> ARRAY[array_to_string(p_names[:taken], '.')];
        CONTINUE WHEN part IS NULL;
        part := awa.value_at(part, p_names[taken + 1:]);
        IF part IS NOT NULL THEN RETURN part; END IF;
    END LOOP;
    RETURN nullif(p_document #> ARRAY[array_to_string(p_names, '.')], 'null');
END $$;

-- As awa.value_at, for the result of awa.metadata_path. It is inlined, so a nested value and a path
-- without a dot cost no call.
CREATE OR REPLACE FUNCTION awa.metadata_part(p_metadata jsonb, p_path text[]) RETURNS jsonb
LANGUAGE sql IMMUTABLE
    RETURN coalesce(
        nullif(p_metadata #> p_path, 'null'),
        CASE WHEN p_path[2] IS NULL THEN NULL
             WHEN p_path[1] <> '_awa_context' THEN awa.value_at(p_metadata, p_path)
             WHEN p_path[3] IS NOT NULL THEN awa.value_at(p_metadata -> '_awa_context', p_path[2:])
        END);

-- As awa.arg_key, for a `per` that names a value of the context or the metadata.
CREATE OR REPLACE FUNCTION awa.metadata_text(p_metadata jsonb, p_per text) RETURNS text
LANGUAGE plpgsql IMMUTABLE STRICT AS $$
DECLARE
    path constant text[] := awa.metadata_path(p_per);
    part constant jsonb := awa.metadata_part(p_metadata, path);
BEGIN
    RETURN awa.list_key(part);
END $$;

-- As awa.metadata_text, but it reads no key with a dot, because a key such as api.key is hidden.
CREATE OR REPLACE FUNCTION awa.metadata_value(p_metadata jsonb, p_per text) RETURNS text
LANGUAGE sql IMMUTABLE
    RETURN awa.list_key(p_metadata #> awa.metadata_path(p_per));

-- As awa.listed_key, for a value of the metadata.
CREATE OR REPLACE FUNCTION awa.metadata_key(p_metadata jsonb, p_path text[]) RETURNS text
LANGUAGE plpgsql IMMUTABLE STRICT AS $$
DECLARE
    part constant jsonb := awa.metadata_part(p_metadata, p_path);
BEGIN
    RETURN CASE jsonb_typeof(part) WHEN 'boolean' THEN part::text ELSE awa.list_key(part) END;
END $$;

-- Returns whether a key is among the keys of a JSON array. False for any other JSON value.
-- Converting the list is slow. Only numbers have other spellings, which all contain their key.
CREATE OR REPLACE FUNCTION awa.is_listed(p_key text, p_values jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE
    RETURN CASE WHEN jsonb_typeof(p_values) <> 'array' THEN false
                WHEN p_values ? p_key THEN true
                WHEN strpos(p_values::text, p_key) > 0 THEN p_key = ANY (awa.list_keys(p_values))
           END IS TRUE;

-- Returns whether a job matches a rule's context_in or metadata_in. It never raises an error, not
-- even for the hold of an invalid operation that was submitted with SQL.
-- params: context or meta; the value of the field, which is a path with its values, or an array of
--         them that must all match; the job's metadata
CREATE OR REPLACE FUNCTION awa.metadata_verdict(p_source text, p_listed jsonb, p_metadata jsonb)
RETURNS boolean
LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
    per constant text := p_source || ':' || (p_listed ->> 'path');
    path constant text[] := awa.metadata_path(per);
    -- See as_permitted in core/query/access.py.
    part constant jsonb := CASE WHEN p_listed ? '_awa_nested' THEN p_metadata #> path
                                ELSE awa.metadata_part(p_metadata, path) END;
    -- As awa.metadata_key, whose call would slow down claims.
    wanted constant text :=
        CASE jsonb_typeof(part) WHEN 'boolean' THEN part::text ELSE awa.list_key(part) END;
BEGIN
    IF per IS NOT NULL THEN
        RETURN awa.is_listed(wanted, p_listed -> 'values');
    ELSIF p_listed -> 0 ->> 'path' IS NULL THEN  -- neither a path nor an array of paths
        RETURN false;
    END IF;
    FOR n IN 0 .. jsonb_array_length(p_listed) - 1 LOOP
        IF jsonb_typeof(p_listed -> n) <> 'object'
           OR NOT awa.metadata_verdict(p_source, p_listed -> n, p_metadata) THEN
            RETURN false;
        END IF;
    END LOOP;
    RETURN true;
END $$;

-- Returns the name of a list. It depends on the path, so that the values of a hidden argument can't
-- be read through a filter for another one.
CREATE OR REPLACE FUNCTION awa.list_name(p_path text, p_keys text[]) RETURNS text
LANGUAGE sql STABLE
    RETURN cardinality(p_keys) || '-'
        || left(encode(sha256(convert_to((p_path || p_keys)::text, 'UTF8')), 'hex'), 24);

-- Returns a filter as an operation stores it: with the name of a long list instead of its values.
CREATE OR REPLACE FUNCTION awa.short_filter(p_filter jsonb) RETURNS jsonb
LANGUAGE sql STABLE
    RETURN CASE WHEN jsonb_typeof(p_filter #> '{args_in,values}') IS DISTINCT FROM 'array'
                THEN p_filter
                WHEN jsonb_array_length(p_filter #> '{args_in,values}') <= 100 THEN p_filter
                ELSE jsonb_set(p_filter #- '{args_in,values}', '{args_in,list}', to_jsonb(
                         awa.list_name(coalesce(p_filter #>> '{args_in,path}', ''),
                                       awa.list_keys(p_filter #> '{args_in,values}')))) END;

-- Returns the names of the stored lists of a filter.
CREATE OR REPLACE FUNCTION awa.lists_of(p_filter jsonb) RETURNS text[]
LANGUAGE sql IMMUTABLE
    RETURN array_remove(ARRAY[p_filter #>> '{args_in,list}', p_filter ->> 'ids_in'], NULL);

-- Deletes the given lists unless an operation uses them, and other unused lists that are a day old.
-- bound: the lists; reads the operations if one of them may go
CREATE OR REPLACE FUNCTION awa.drop_unused_lists(p_names text[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    -- A submission locks its list, and the next statement sees the operations that committed.
    locked constant text[] := ARRAY(
        SELECT l.name FROM awa.lists l
         WHERE l.name = ANY (p_names) OR l.used_at < now() - interval '1 day'
           FOR UPDATE SKIP LOCKED);
BEGIN
    IF locked = '{}' THEN RETURN; END IF;
    WITH gone AS (
        DELETE FROM awa.lists l
         WHERE l.name IN (SELECT unnest(locked) COLLATE "C"
                          EXCEPT SELECT unnest(awa.lists_of(o.filter)) FROM awa.batch_operations o)
        RETURNING l.name
    )
    DELETE FROM awa.list_values v WHERE v.list = ANY (ARRAY(SELECT g.name FROM gone g));
    UPDATE awa.lists l SET used_at = now() WHERE l.name = ANY (locked);
END $$;

-- Stores a list, unless it exists, and returns its name. Without an operation, it is kept for a day.
-- params: the path of the argument (empty: the values are job ids); a JSON array
CREATE OR REPLACE FUNCTION awa.store_list(p_path text, p_values jsonb) RETURNS text
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    keys text[];
    stored text;
BEGIN
    IF jsonb_array_length(p_values) > 100000 THEN
        RAISE EXCEPTION 'at most 100,000 values, got %', jsonb_array_length(p_values)
            USING ERRCODE = '22023', COLUMN = 'args_in';
    END IF;
    keys := awa.list_keys(p_values);
    IF p_path IS NULL OR EXISTS (SELECT FROM unnest(keys) k
                                  WHERE k IS NULL OR k = '' OR length(k) > 500) THEN
        RAISE EXCEPTION 'expected a path, and numbers or strings of 1 to 500 characters as values'
            USING ERRCODE = '22023', COLUMN = 'args_in';
    END IF;
    stored := awa.list_name(p_path, keys);
    INSERT INTO awa.lists (name, path) VALUES (stored, p_path)
    ON CONFLICT (name) DO UPDATE SET used_at = now();
    IF NOT EXISTS (SELECT FROM awa.list_values v WHERE v.list = stored) THEN
        INSERT INTO awa.list_values (list, value) SELECT stored, unnest(keys);
    END IF;
    RETURN stored;
END $$;

-- Raises an error if a filter names a list that doesn't exist. It would silently match nothing.
CREATE OR REPLACE FUNCTION awa.check_lists(p_filter jsonb) RETURNS void
LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF EXISTS (SELECT FROM (VALUES (p_filter #>> '{args_in,list}', p_filter #>> '{args_in,path}'),
                                   (p_filter ->> 'ids_in', '')) w(name, path)
                WHERE w.name IS NOT NULL AND NOT EXISTS (
                      SELECT FROM awa.lists l WHERE l.name = w.name AND l.path = w.path)) THEN
        RAISE EXCEPTION 'this database has no such list; unused lists are deleted after a day'
            USING ERRCODE = '22023', COLUMN = 'filter', HINT = 'Pass or upload the values again.';
    END IF;
END $$;

-- Returns whether a job is in the lists of an operation's filter. Null if its arguments are too
-- large to check.
CREATE OR REPLACE FUNCTION awa.lists_verdict(p_filter jsonb, p_job_id bigint, p_args json)
RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
DECLARE
    wanted text;
BEGIN
    -- A condition with a subquery would start the executor for every job.
    IF p_filter ? 'ids_in' THEN
        PERFORM FROM awa.list_values v
          WHERE v.list = p_filter ->> 'ids_in' AND v.value = p_job_id::text;
        IF NOT FOUND THEN RETURN false; END IF;
    END IF;
    IF NOT p_filter ? 'args_in' THEN
        RETURN true;
    ELSIF NOT (p_filter ? 'large_args' OR awa.args_are_small(p_args)) THEN
        RETURN NULL;
    END IF;
    wanted := awa.listed_key(p_args, p_filter #>> '{args_in,path}');
    IF jsonb_typeof(p_filter #> '{args_in,values}') = 'array' THEN
        RETURN awa.is_listed(wanted, p_filter #> '{args_in,values}');
    END IF;
    RETURN EXISTS (SELECT FROM awa.list_values v
                    WHERE v.list = p_filter #>> '{args_in,list}' AND v.value = wanted);
END $$;

-- Moves the long list of a new operation out of its row, which every chunk reads and writes.
CREATE OR REPLACE FUNCTION awa.take_list() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    IF jsonb_typeof(new.filter #> '{args_in,values}') = 'array' THEN
        IF jsonb_array_length(new.filter #> '{args_in,values}') > 100 THEN
            new.filter := jsonb_set(new.filter #- '{args_in,values}', '{args_in,list}', to_jsonb(
                awa.store_list(new.filter #>> '{args_in,path}', new.filter #> '{args_in,values}')));
        END IF;
    END IF;
    -- Ids stay in the row, where the leader reads them. Pages show the list's name.
    IF jsonb_typeof(new.filter -> 'ids') = 'array' THEN
        PERFORM awa.store_list('', new.filter -> 'ids')
          WHERE jsonb_array_length(new.filter -> 'ids') > 1000;
    END IF;
    PERFORM FROM awa.lists l WHERE l.name = ANY (awa.lists_of(new.filter)) FOR KEY SHARE;
    PERFORM awa.check_lists(new.filter);
    RETURN new;
END $$;

CREATE OR REPLACE TRIGGER take_list BEFORE INSERT ON awa.batch_operations
    FOR EACH ROW WHEN (new.filter ?| '{args_in,ids_in,ids}') EXECUTE FUNCTION awa.take_list();

-- Deletes what belongs to the filter of an operation, when it is deleted or erased. The values
-- without a job outlast an erasure if the report was complete when the erasure removed its own.
CREATE OR REPLACE FUNCTION awa.release_list() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    DELETE FROM awa.unmatched_values u
     WHERE u.operation_id = old.id
       AND (u.has_job OR tg_op = 'DELETE' OR old.finalized_at IS NULL OR old.op_kind = 'erase');
    PERFORM awa.drop_unused_lists(awa.lists_of(old.filter));
    RETURN NULL;
END $$;

CREATE OR REPLACE TRIGGER release_list AFTER DELETE ON awa.batch_operations
    FOR EACH ROW WHEN (old.filter ?| '{args_in,ids_in,ids}') EXECUTE FUNCTION awa.release_list();

CREATE OR REPLACE TRIGGER release_erased_list AFTER UPDATE OF filter ON awa.batch_operations
    FOR EACH ROW WHEN (old.filter -> 'args_in' IS DISTINCT FROM new.filter -> 'args_in')
    EXECUTE FUNCTION awa.release_list();
