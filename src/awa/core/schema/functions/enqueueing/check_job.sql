-- Returns the default options, which apply to everything that a JSON object leaves out.
CREATE OR REPLACE FUNCTION awa.default_options() RETURNS awa.job_options
LANGUAGE sql IMMUTABLE
    RETURN ROW(NULL, 'default', 2, NULL, 25, NULL, NULL, NULL, NULL, NULL, 1)::awa.job_options;

-- Raises an error for invalid options, before anything is written.
-- Each transaction sets up the expressions that it reaches, so a check is nested in the condition
-- that the job has its option.
CREATE OR REPLACE FUNCTION awa.check_job(o awa.job_options) RETURNS void
LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
    unused text;
BEGIN
    IF coalesce(length(o.queue), 0) NOT BETWEEN 1 AND 200 THEN
        RAISE EXCEPTION 'a queue name must have 1 to 200 characters, this one has %',
            coalesce(length(o.queue), 0) USING ERRCODE = '22023';
    ELSIF coalesce(length(o.kind), 0) NOT BETWEEN 1 AND 200 THEN
        RAISE EXCEPTION 'a kind must have 1 to 200 characters, this one has %',
            coalesce(length(o.kind), 0) USING ERRCODE = '22023';
    ELSIF o.priority IS NULL OR o.priority NOT BETWEEN 1 AND 4 THEN
        RAISE EXCEPTION 'priority must be between 1 (first) and 4, got %',
            coalesce(o.priority::text, 'null') USING ERRCODE = '22023';
    ELSIF o.max_attempts IS NULL OR o.max_attempts NOT BETWEEN 1 AND 1000 THEN
        RAISE EXCEPTION 'max_attempts must be between 1 and 1000, got %',
            coalesce(o.max_attempts::text, 'null') USING ERRCODE = '22023';
    ELSIF awa.is_odd_name(o.queue) OR awa.is_odd_name(o.kind) THEN
        PERFORM awa.check_name('a queue name', o.queue), awa.check_name('a kind', o.kind);
    END IF;
    IF o.run_at IS NOT NULL OR o.tags IS NOT NULL OR o.metadata IS NOT NULL
       OR o.ordering_key IS NOT NULL THEN
        unused := awa.check_rare_options(o);
    END IF;
    IF o.concurrency_key IS NOT NULL THEN
        IF length(o.concurrency_key) NOT BETWEEN 1 AND 200 THEN
            RAISE EXCEPTION 'a concurrency key must have 1 to 200 characters, this one has %',
                length(o.concurrency_key) USING ERRCODE = '22023';
        ELSIF coalesce(o.concurrency_limit, 0) NOT BETWEEN 1 AND 1000 THEN
            RAISE EXCEPTION 'concurrency_limit must be between 1 and 1000, got %',
                coalesce(o.concurrency_limit::text, 'null') USING ERRCODE = '22023';
        ELSIF awa.is_odd_name(o.concurrency_key) THEN
            PERFORM awa.check_name('a concurrency key', o.concurrency_key);
        END IF;
    END IF;
    IF o.unique_opts IS NOT NULL THEN unused := awa.check_unique_opts(o.unique_opts); END IF;
END $$;

-- Checks the time, metadata, ordering key and tags of a job.
CREATE OR REPLACE FUNCTION awa.check_rare_options(o awa.job_options) RETURNS void
LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    IF NOT awa.is_valid_time(o.run_at) THEN
        RAISE EXCEPTION 'run_at must lie within the years 1 to 9999, got %',
            o.run_at USING ERRCODE = '22023';
    ELSIF jsonb_typeof(o.metadata) <> 'object' THEN
        RAISE EXCEPTION 'metadata must be a JSON object, got %',
            jsonb_typeof(o.metadata) USING ERRCODE = '22023';
    ELSIF NOT awa.is_valid_metadata(o.metadata) THEN
        RAISE EXCEPTION 'metadata must not be nested more than 250 levels deep, or exceed 2 MiB'
            USING ERRCODE = '22023';
    ELSIF length(o.ordering_key) > 200 THEN
        RAISE EXCEPTION 'an ordering key can have at most 200 characters, this one has %',
            length(o.ordering_key)
            USING ERRCODE = '22023', HINT = 'Pass a digest, such as md5(key).';
    END IF;
    IF o.tags IS NOT NULL THEN PERFORM awa.check_job_tags(o.tags); END IF;
END $$;

-- Raises an error if a job would lose a call, or never run, like check_complete in
-- core/tasks/prepare.py. It isn't part of awa.check_job, which also sees imports and late ticks.
CREATE OR REPLACE FUNCTION awa.check_complete(o awa.job_options) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    scope constant jsonb := CASE WHEN o.unique_opts IS NOT NULL THEN awa.scope_of(o.metadata) END;
BEGIN
    IF isfinite(o.run_at) AND awa.is_expired(o.metadata, clock_timestamp(), o.run_at) THEN
        RAISE EXCEPTION 'the job would expire before it is due at %, and never run', o.run_at
            USING ERRCODE = '22023', HINT = '_awa_expires counts from the enqueue. Raise it.';
    ELSIF o.unique_opts IS NULL OR o.metadata ? '_awa_unscoped'
          OR starts_with(o.unique_opts ->> 'key', '_awa_stored:') THEN  -- an exported key
        RETURN;
    ELSIF scope IS NULL AND o.metadata @? '$._awa_context.* ? (@ != null)' THEN
        RAISE EXCEPTION 'a unique job has a context, but no scope says whose work it is'
            USING ERRCODE = '22023',
            HINT = 'Add "_awa_scope": ["tenant"] to the metadata, with the keys that identify the '
                'tenant, or "_awa_scope": [] if none does.';
    ELSIF scope IS NULL THEN
        RETURN;
    ELSIF NOT scope ?& ARRAY(SELECT jsonb_array_elements_text(o.metadata -> '_awa_scope')) THEN
        RAISE EXCEPTION 'a unique job needs a value for each key of its scope %',
            o.metadata -> '_awa_scope' USING ERRCODE = '22023',
            HINT = 'Add the values to "_awa_context", or write "_awa_scope": [] for work that '
                'belongs to nobody or that its arguments identify.';
    END IF;
END $$;

CREATE OR REPLACE FUNCTION awa.check_job_tags(p_tags text[]) RETURNS void
LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    IF array_position(p_tags, NULL) IS NOT NULL THEN
        RAISE EXCEPTION 'a tag must not be null' USING ERRCODE = '22023';
    ELSIF cardinality(p_tags) > 100 THEN
        RAISE EXCEPTION 'a job can have at most 100 tags, this one has %',
            cardinality(p_tags) USING ERRCODE = '22023';
    ELSIF EXISTS (SELECT FROM unnest(p_tags) t WHERE length(t) NOT BETWEEN 1 AND 200) THEN
        RAISE EXCEPTION 'a tag must have 1 to 200 characters'
            USING ERRCODE = '22023';
    END IF;
    PERFORM awa.check_name('a tag', t) FROM unnest(p_tags) t;
END $$;

-- Raises an error if any options of a set are invalid.
-- bound: one check per distinct combination of options, ignoring valid times, metadata and
--        ordering keys
CREATE OR REPLACE FUNCTION awa.check_jobs(p_options awa.job_options[]) RETURNS void
LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    PERFORM awa.check_job(k.o)
       FROM (SELECT DISTINCT ROW(u.kind, u.queue, u.priority,
                                 CASE WHEN NOT awa.is_valid_time(u.run_at) THEN u.run_at END,
                                 u.max_attempts, u.tags,
                                 CASE WHEN NOT awa.is_valid_metadata(u.metadata)
                                     THEN u.metadata END,
                                 CASE WHEN length(u.ordering_key) > 200 THEN u.ordering_key END,
                                 u.unique_opts, u.concurrency_key,
                                 u.concurrency_limit)::awa.job_options AS o
               FROM unnest(p_options) u) k;
END $$;

-- Returns whether drivers can read this time. An unreadable time would break every list that shows
-- the job.
CREATE OR REPLACE FUNCTION awa.is_valid_time(p_time timestamptz) RETURNS boolean
LANGUAGE sql IMMUTABLE
    RETURN p_time IS NULL OR p_time BETWEEN '0001-01-03Z' AND '9999-12-29Z';

-- Returns whether a worker can parse this metadata. Invalid metadata would block the queue.
CREATE OR REPLACE FUNCTION awa.is_valid_metadata(p_metadata jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE
    RETURN p_metadata IS NULL OR (jsonb_typeof(p_metadata) = 'object'
                                  AND NOT jsonb_path_exists(p_metadata, '$.**{250}')
                                  -- As text, because 1e100000 takes a few bytes to store.
                                  AND octet_length(p_metadata::text) <= 2097152);

-- Returns whether a name contains control characters or is surrounded by white space, because no
-- filter could select it. The Unicode characters are listed, so that the locale doesn't matter.
CREATE OR REPLACE FUNCTION awa.is_odd_name(p_name text) RETURNS boolean
LANGUAGE sql IMMUTABLE
    RETURN p_name ~ (E'[\\u0001-\\u001f\\u007f]'
                     '|^[\\u0020\\u0085\\u00a0\\u1680\\u2000-\\u200a'
                     '\\u2028\\u2029\\u202f\\u205f\\u3000]'
                     '|[\\u0020\\u0085\\u00a0\\u1680\\u2000-\\u200a'
                     '\\u2028\\u2029\\u202f\\u205f\\u3000]$');

CREATE OR REPLACE FUNCTION awa.check_name(p_what text, p_name text) RETURNS void
LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    IF awa.is_odd_name(p_name) THEN
        RAISE EXCEPTION '% must not be blank, contain control characters, '
            'or begin or end with white space: %', p_what, to_json(p_name)
            USING ERRCODE = '22023';
    END IF;
END $$;
