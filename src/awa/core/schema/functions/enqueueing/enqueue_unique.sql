-- Adds jobs for awa.enqueue_many if some are unique, but none asks to replace a duplicate.
-- moves: nothing -> available | scheduled; the moves of awa.supersede_holders
-- index: unique_keys primary key, the indexes of awa.insert_jobs
-- bound: the given rows
-- params: as awa.enqueue_one, for several jobs
-- Two jobs with the same key in one set behave like two inserts. Keys are taken in ascending order,
-- so that two sets with the same keys can't deadlock.
CREATE OR REPLACE FUNCTION awa.enqueue_unique(
    p_args json[], p_options awa.job_options[], p_keeps_waiting boolean)
RETURNS TABLE (ord int, job_id bigint, outcome text, state text, created_at timestamptz)
LANGUAGE plpgsql VOLATILE AS $$
#variable_conflict use_column
DECLARE
    own_txid constant xid8 := pg_current_xact_id();
    started constant timestamptz := clock_timestamp();
    batch constant record := awa.identify_set(p_args, p_options, started);
    taken record;
    conflicts int[];  -- indexes of the jobs
BEGIN
    FOR round IN 1 .. 100 LOOP
        taken := awa.take_keys_of_set(batch.ids, batch.recipes, batch.keys, batch.states);
        conflicts := ARRAY(
            SELECT job.ordinality
              FROM ROWS FROM (unnest(taken.holders), unnest(p_options)) WITH ORDINALITY job(holder)
             WHERE job.holder IS NOT NULL
               AND job.unique_opts ->> 'on_conflict' IS DISTINCT FROM 'ignore' ORDER BY 1);
        EXIT WHEN awa.merge_ignored(batch.ids, batch.keys, taken.existing, p_options,
                                    conflicts <> '{}', p_keeps_waiting);
    END LOOP;
    IF EXISTS (SELECT FROM awa.stranded_holders(array_remove(taken.existing, NULL))) THEN
        -- Other transactions still wait for the deleted keys, so their order doesn't change.
        PERFORM awa.release_keys(batch.ids, batch.recipes, batch.queues);
        RETURN QUERY SELECT * FROM awa.enqueue_each(p_args, p_options);
    ELSIF conflicts <> '{}' THEN
        PERFORM awa.release_keys(batch.ids, batch.recipes, batch.queues);
        RETURN QUERY SELECT n, taken.existing[n], 'conflict', NULL::text, started
                       FROM unnest(conflicts) n;
    ELSE
        PERFORM awa.insert_jobs(own_txid, started, array_agg(job.id), array_agg(job.recipe),
                                array_agg(job.args), array_agg(job.options))
           FROM (SELECT unnest(taken.holders) AS holder, unnest(batch.ids) AS id,
                        unnest(batch.recipes) AS recipe, unnest(p_args) AS args,
                        unnest(p_options) AS options) job
          WHERE job.holder IS NULL HAVING count(*) > 0;
        RETURN QUERY
        SELECT job.ord::int, coalesce(job.holder, job.id),
               CASE WHEN job.holder IS NULL THEN 'inserted' ELSE 'ignored' END,
               CASE WHEN job.holder IS NULL THEN job.state END, started
          FROM unnest(taken.holders, batch.ids, batch.states) WITH ORDINALITY
               job(holder, id, state, ord);
    END IF;
END $$;

-- Draws the ids of a set of new jobs. Returns them in the order given, with the jobs' encoded
-- uniqueness options, keys, queues and states.
-- index: the indexes of awa.new_recipe
-- bound: the given rows
CREATE OR REPLACE FUNCTION awa.identify_set(
    p_args json[], p_options awa.job_options[], p_started timestamptz, OUT ids bigint[],
    OUT recipes bytea[], OUT keys bytea[], OUT queues text[], OUT states text[])
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    SELECT array_agg(job.id), array_agg(job.recipe), array_agg(awa.held_key(job.recipe, job.queue)),
           array_agg(job.queue),
           array_agg(CASE WHEN job.run_at > p_started THEN 'scheduled' ELSE 'available' END)
      INTO ids, recipes, keys, queues, states
      FROM (SELECT u.queue, u.run_at, nextval('awa.job_positions') AS id,
                   CASE WHEN u.unique_opts IS NOT NULL
                        THEN awa.new_recipe(u.kind, u.args, u.unique_opts,
                                            coalesce(u.run_at, p_started), u.queue, u.metadata)
                   END AS recipe
              FROM ROWS FROM (unnest(p_args), unnest(p_options)) WITH ORDINALITY AS u(args)
             ORDER BY u.ordinality) job;
END $$;

-- Gives each free key to the first job of a set that wants it. Returns two arrays with an element
-- for each job: `holders` has the earlier job whose duplicate it is, or null. `existing` has only
-- those holders that aren't in the set.
-- index: the indexes of awa.settle_keys
-- bound: the given rows
CREATE OR REPLACE FUNCTION awa.take_keys_of_set(
    p_ids bigint[], p_recipes bytea[], p_keys bytea[], p_states text[],
    OUT holders bigint[], OUT existing bigint[])
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    keys bytea[];
    ids bigint[];
    settled bigint[];
BEGIN
    SELECT array_agg(k.key ORDER BY k.key) AS keys, array_agg(k.id ORDER BY k.key) AS ids
      INTO keys, ids
      FROM (SELECT u.key, min(u.id) FILTER (WHERE awa.holds_key_in(u.uniqueness, u.state)) AS id
              FROM unnest(p_ids, p_recipes, p_keys, p_states) u(id, uniqueness, key, state)
             WHERE u.key IS NOT NULL GROUP BY u.key) k;
    settled := awa.settle_keys(keys, ids);
    SELECT array_agg(CASE WHEN k.holder IS DISTINCT FROM k.id OR k.holder < job.id THEN k.holder END
                     ORDER BY job.ord),
           array_agg(nullif(k.holder, k.id) ORDER BY job.ord)
      INTO holders, existing
      FROM unnest(p_ids, p_keys) WITH ORDINALITY job(id, key, ord)
      -- A full join is never a nested loop.
      FULL JOIN unnest(keys, ids, settled) k(key, id, holder) ON k.key = job.key;
END $$;

-- Makes existing jobs stand for the ignored calls of a set. Returns false if one has lost its key,
-- which the caller must then take.
-- moves: the moves of awa.supersede_holders
-- index: the indexes of awa.supersede_holders and awa.keep_waiting
-- bound: the given rows
-- params: for each job its id, key, existing holder and options; whether a job of the set
--         conflicts; as awa.enqueue_one
CREATE OR REPLACE FUNCTION awa.merge_ignored(
    p_ids bigint[], p_keys bytea[], p_holders bigint[], p_options awa.job_options[],
    p_has_conflict boolean, p_keeps_waiting boolean) RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    ignored record;
BEGIN
    SELECT array_agg(k.holder) AS holders, array_agg(k.key) AS keys, array_agg(k.first_id) AS ids
      INTO ignored
      FROM (SELECT job.key, job.holder, min(job.id) AS first_id
              FROM ROWS FROM (unnest(p_ids), unnest(p_keys), unnest(p_holders), unnest(p_options))
                   AS job(id, key, holder)
             WHERE job.holder IS NOT NULL GROUP BY job.key, job.holder
            HAVING bool_or(job.unique_opts ->> 'on_conflict' = 'ignore')) k;
    IF ignored.holders IS NULL THEN RETURN true; END IF;
    IF NOT p_has_conflict THEN  -- otherwise, the set adds no job in a holder's place
        IF awa.supersede_holders(ignored.holders, ignored.keys, ignored.ids) THEN
            RETURN false;
        END IF;
    END IF;
    RETURN CASE WHEN p_keeps_waiting THEN awa.keep_waiting(ignored.holders, ignored.keys)
                ELSE awa.hold_keys(ignored.holders, ignored.keys) END;
END $$;

-- Does the same as awa.settle_key for several keys, and returns the holders in the order given.
-- index: unique_keys primary key
-- bound: the given rows, at most 100 times
-- params: distinct keys in ascending order, and the jobs that want them
CREATE OR REPLACE FUNCTION awa.settle_keys(p_keys bytea[], p_ids bigint[]) RETURNS bigint[]
LANGUAGE plpgsql VOLATILE
SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off AS $$
DECLARE
    holders bigint[] := array_fill(NULL::bigint, ARRAY[coalesce(cardinality(p_keys), 0)]);
BEGIN
    IF p_keys IS NULL THEN RETURN NULL; END IF;
    FOR round IN 1 .. 100 LOOP
        INSERT INTO awa.unique_keys (key, job_id)
        SELECT u.key, u.id
          FROM unnest(p_keys, p_ids, holders) WITH ORDINALITY u(key, id, holder, ord)
         WHERE u.id IS NOT NULL AND u.holder IS NULL ORDER BY u.ord
        ON CONFLICT DO NOTHING;
        PERFORM awa.pause_point('unique.after_take');
        SELECT array_agg(coalesce(u.holder, k.job_id) ORDER BY u.ord) INTO holders
          FROM unnest(p_keys, holders) WITH ORDINALITY u(key, holder, ord)
          LEFT JOIN awa.unique_keys k ON k.key = u.key;
        IF NOT EXISTS (SELECT FROM unnest(p_ids, holders) u(id, holder)
                        WHERE u.id IS NOT NULL AND u.holder IS NULL) THEN
            RETURN holders;
        END IF;
    END LOOP;
    RAISE EXCEPTION 'the unique keys were taken by other jobs 100 times in a row'
        USING ERRCODE = '40001', HINT = 'Try again.';
END $$;

-- Adds jobs one by one, because a job may replace an earlier one of the same set. If one conflicts,
-- none is added.
-- index: the indexes of awa.enqueue_one
-- bound: the given rows
-- params: arguments and options, which have been checked
-- Debounced jobs wait for each other, so they come last, in the order of their keys.
CREATE OR REPLACE FUNCTION awa.enqueue_each(p_args json[], p_options awa.job_options[])
RETURNS TABLE (ord int, job_id bigint, outcome text, state text, created_at timestamptz)
LANGUAGE plpgsql VOLATILE AS $$
#variable_conflict use_column
DECLARE
    added record;
    i int;
    ords int[] := '{}';
    ids bigint[] := '{}';
    outcomes text[] := '{}';
    states text[] := '{}';
    new_ids bigint[] := '{}';
    started constant timestamptz := clock_timestamp();
BEGIN
    BEGIN
        FOR i IN SELECT u.ordinality FROM unnest(p_options) WITH ORDINALITY u
                  ORDER BY CASE WHEN u.unique_opts ? 'debounce' THEN u.unique_opts ->> 'key' END
                           COLLATE "C" NULLS FIRST,
                           CASE WHEN u.unique_opts -> 'debounce' IS NOT NULL
                                THEN nullif(awa.scope_of(u.metadata), '{}') END, u.ordinality LOOP
            SELECT * INTO added FROM awa.enqueue_one(p_args[i], p_options[i]);
            ords := ords || i;
            ids := ids || added.job_id;
            outcomes := outcomes || added.outcome;
            states := states || added.state;
            IF added.outcome = 'inserted' THEN new_ids := new_ids || added.job_id; END IF;
        END LOOP;
        IF 'conflict' = ANY (outcomes) THEN
            RAISE EXCEPTION 'undone' USING ERRCODE = 'AW003';
        END IF;
        RETURN QUERY
        SELECT u.ord::int, u.id, u.outcome, u.state, started
          FROM unnest(ids, outcomes, states, ords) u(id, outcome, state, ord) ORDER BY u.ord;
    EXCEPTION WHEN SQLSTATE 'AW003' THEN
        RETURN QUERY SELECT u.ord::int, CASE WHEN u.id <> ALL (new_ids) THEN u.id END, u.outcome,
                            NULL::text, started
                       FROM unnest(ids, outcomes, ords) u(id, outcome, ord)
                      WHERE u.outcome = 'conflict';
    END;
END $$;
