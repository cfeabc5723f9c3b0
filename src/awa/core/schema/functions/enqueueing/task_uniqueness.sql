-- Functions that give equal calls of a task the same unique key, whether or not the producer has
-- imported the task. Workers store what their tasks add to a call in awa.task_keys.args_form: the
-- `defaults`, and the names of the `floats`, for which 1 is stored as 1.0.

-- Returns arguments as a producer that knows the task would store them.
CREATE OR REPLACE FUNCTION awa.with_form(p_args jsonb, p_form jsonb) RETURNS jsonb
LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
    args jsonb := (p_form -> 'defaults') || p_args;
    name text;
BEGIN
    FOR n IN 0 .. jsonb_array_length(p_form -> 'floats') - 1 LOOP
        name := p_form -> 'floats' ->> n;
        IF (args -> name)::text ~ '^-?[0-9]{1,15}$' THEN
            args := jsonb_set(args, ARRAY[name], (args ->> name || '.0')::jsonb);
        END IF;
    END LOOP;
    RETURN args;
END $$;

-- As awa.with_form, for the task of a kind. Returns the arguments themselves if no worker has
-- described its task.
-- index: task_keys primary key
CREATE OR REPLACE FUNCTION awa.completed_args(p_kind text, p_args json) RETURNS json
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN coalesce((SELECT awa.with_form(awa.unique_args(p_args, 'true'), k.args_form)::json
                       FROM awa.task_keys k
                      WHERE k.kind = p_kind AND k.args_form IS NOT NULL
                        AND json_typeof(p_args) = 'object'), p_args);
END $$;

-- Returns the encoded uniqueness options that an equal call can have got. The last are based on
-- the completed arguments. The others are those of a job that was enqueued before its task was
-- described, and lack the defaults.
-- index: task_keys primary key
-- params: as awa.unique_recipe
CREATE OR REPLACE FUNCTION awa.possible_recipes(p_kind text, p_args json, p_opts jsonb,
                                                p_at timestamptz) RETURNS bytea[]
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off AS $$
DECLARE
    by_args constant jsonb := coalesce(p_opts -> 'by_args', to_jsonb(NOT p_opts ? 'key'));
    form jsonb;
    call_args jsonb;
    complete jsonb;
    shortest jsonb;
    earlier jsonb;
    recipes bytea[];
BEGIN
    IF by_args <> 'false' AND json_typeof(p_args) = 'object' THEN
        SELECT k.args_form INTO form FROM awa.task_keys k WHERE k.kind = p_kind;
    END IF;
    IF form IS NULL THEN RETURN ARRAY[awa.unique_recipe(p_kind, p_args, p_opts, p_at)]; END IF;
    call_args := awa.unique_args(p_args, 'true');
    complete := awa.with_form(call_args, form);
    shortest := call_args - ARRAY(SELECT d.key FROM jsonb_each(form -> 'defaults') d
                                   WHERE d.value = call_args -> d.key);
    FOREACH earlier IN ARRAY ARRAY[call_args, nullif(shortest, call_args)] LOOP
        CONTINUE WHEN earlier IS NULL OR earlier::text = complete::text;
        IF by_args <> 'true' THEN
            CONTINUE WHEN NOT earlier ?& ARRAY(SELECT jsonb_array_elements_text(by_args));
        END IF;
        recipes := recipes || awa.unique_recipe(p_kind, earlier::json, p_opts, p_at);
    END LOOP;
    RETURN recipes || awa.unique_recipe(p_kind, complete::json, p_opts, p_at);
END $$;

-- Returns the metadata of the job that holds a unique key, or null. Keeps no lock on a partition.
-- index: unique_keys, deferred_jobs and finished_jobs primary keys; ready_entries (job_id)
CREATE OR REPLACE FUNCTION awa.holder_metadata(p_key bytea, OUT metadata jsonb)
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off AS $$
DECLARE
    holder constant bigint := (SELECT k.job_id FROM awa.unique_keys k WHERE k.key = p_key);
BEGIN
    IF holder IS NULL THEN RETURN; END IF;
    BEGIN
        PERFORM awa.begin_ring_read();
        metadata := coalesce((SELECT d.metadata FROM awa.deferred_jobs d WHERE d.job_id = holder),
                             (SELECT f.metadata FROM awa.finished_jobs f WHERE f.job_id = holder),
                             (SELECT r.metadata FROM awa.ready_entries r WHERE r.job_id = holder
                               ORDER BY r.lane_seq DESC LIMIT 1), '{}');
        RAISE EXCEPTION 'release the locks' USING ERRCODE = 'AW003';
    EXCEPTION WHEN SQLSTATE 'AW003' THEN
        RETURN;
    END;
END $$;

-- Returns the encoded uniqueness options that an equal call in the same scope can have got. The
-- last are those of a new job.
-- index: the indexes of awa.holder_metadata
-- params: the result of awa.possible_recipes; the job's queue and metadata
-- A job that was stored before the scope was declared has a key without one. That key counts if the
-- job's context agrees. A job that is nobody's work also gets such a key, so that it merges with
-- those of producers without a context, unless somebody's older job holds it. So does the job of a
-- task with scope=[], whose earlier jobs may have a key in the caller's scope.
CREATE OR REPLACE FUNCTION awa.recipes_in_scope(p_recipes bytea[], p_queue text, p_metadata jsonb)
RETURNS bytea[]
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    keys constant jsonb := p_metadata -> '_awa_scope';
    scope constant jsonb := awa.scope_of(p_metadata);
    digest constant bytea := substr(sha256(convert_to(scope::text, 'UTF8')), 1, 16);
    recipe bytea;
    holder jsonb;
    agreeing bytea[] := '{}';
    scoped bytea[] := '{}';
    is_unscoped constant boolean := p_metadata ? '_awa_unscoped';
    is_shared boolean := scope = '{}' OR is_unscoped;
BEGIN
    IF scope IS NULL OR keys = '[]' THEN RETURN p_recipes; END IF;
    FOREACH recipe IN ARRAY p_recipes LOOP
        scoped := scoped || awa.scoped_recipe(recipe, digest);
        CONTINUE WHEN is_unscoped;
        holder := awa.holder_metadata(awa.held_key(recipe, p_queue));
        CONTINUE WHEN holder IS NULL;
        IF awa.context_values(holder, keys) = scope THEN
            agreeing := agreeing || recipe;
        ELSE
            is_shared := false;
        END IF;
    END LOOP;
    RETURN CASE WHEN is_shared THEN scoped || p_recipes ELSE agreeing || scoped END;
END $$;

-- Returns the encoded uniqueness options of a new job. While an equal call holds a key without the
-- defaults or the scope, the new job gets the same value, and is therefore its duplicate.
-- index: unique_keys primary key; the indexes of awa.possible_recipes and awa.recipes_in_scope
-- params: as awa.unique_recipe, and the job's queue and metadata
CREATE OR REPLACE FUNCTION awa.new_recipe(p_kind text, p_args json, p_opts jsonb, p_at timestamptz,
                                          p_queue text, p_metadata jsonb DEFAULT NULL) RETURNS bytea
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off AS $$
DECLARE
    recipes bytea[] := awa.possible_recipes(p_kind, p_args, p_opts, p_at);
BEGIN
    -- An exported key has its scope already.
    IF p_metadata ? '_awa_scope' AND starts_with(p_opts ->> 'key', '_awa_stored:') IS NOT TRUE THEN
        recipes := awa.recipes_in_scope(recipes, p_queue, p_metadata);
    END IF;
    FOR n IN 1 .. cardinality(recipes) - 1 LOOP
        IF EXISTS (SELECT FROM awa.unique_keys k
                    WHERE k.key = awa.held_key(recipes[n], p_queue)) THEN
            RETURN recipes[n];
        END IF;
    END LOOP;
    RETURN recipes[cardinality(recipes)];
END $$;

-- Returns what workers have published for new jobs of these kinds. A producer's role may call it.
-- index: task_keys primary key
CREATE OR REPLACE FUNCTION awa.enqueue_defaults(p_kinds text[])
RETURNS TABLE (kind text, options text)
LANGUAGE sql STABLE SECURITY DEFINER AS $$
    SELECT k.kind, k.options FROM awa.task_keys k
     WHERE k.kind = ANY (p_kinds) AND k.options IS NOT NULL;
$$;

-- Puts the declarations of live workers in force, and returns how many tasks have changed.
-- index: seq scan of task_keys, task_declarations and runtimes, small tables
-- As for schedules, the version that appeared last wins. A task without a live worker stays as it
-- is, because its jobs may be what starts one.
CREATE OR REPLACE FUNCTION awa.follow_task_declarations() RETURNS int
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    changed int;
BEGIN
    WITH chosen AS (
        SELECT DISTINCT ON (d.kind) d.kind, d.keys FROM awa.task_declarations d
         WHERE d.version IN (SELECT r.task_version FROM awa.runtimes r WHERE r.state = 'alive')
         ORDER BY d.kind, d.first_declared_at DESC, d.version
    ), outdated AS (
        SELECT c.kind, c.keys FROM chosen c JOIN awa.task_keys t USING (kind)
         WHERE c.keys <> to_jsonb(t) - 'kind' ORDER BY c.kind FOR UPDATE OF t
    )
    UPDATE awa.task_keys t
       SET (unique_opts, concurrency_key, args_form, parameters, options) = (
           SELECT n.unique_opts, n.concurrency_key, n.args_form, n.parameters, n.options
             FROM jsonb_populate_record(NULL::awa.task_keys, o.keys) n)
      FROM outdated o WHERE t.kind = o.kind;
    GET DIAGNOSTICS changed = ROW_COUNT;
    DELETE FROM awa.task_declarations gone WHERE (gone.kind, gone.version) IN (
        SELECT d.kind, d.version FROM awa.task_declarations d
         WHERE d.last_declared_at < now() - interval '1 day'
           AND NOT EXISTS (SELECT FROM awa.runtimes r WHERE r.task_version = d.version)
           FOR UPDATE SKIP LOCKED);
    RETURN changed;
END $$;
