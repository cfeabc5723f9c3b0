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
    batch record;
    taken record;
    ignored record;
BEGIN
    SELECT array_agg(k.id ORDER BY k.ord) AS ids,
           array_agg(k.uniqueness ORDER BY k.ord) AS uniqueness_list,
           array_agg(awa.held_key(k.uniqueness, k.queue) ORDER BY k.ord) AS keys,
           array_agg(CASE WHEN k.run_at > started THEN 'scheduled' ELSE 'available' END
                     ORDER BY k.ord) AS states INTO batch
      FROM (SELECT u.ordinality AS ord, u.queue, u.run_at, nextval('awa.job_positions') AS id,
                   CASE WHEN u.unique_opts IS NOT NULL
                        THEN awa.new_recipe(u.kind, u.args, u.unique_opts,
                                            coalesce(u.run_at, started), u.queue, u.metadata)
                   END AS uniqueness
              FROM ROWS FROM (unnest(p_args), unnest(p_options)) WITH ORDINALITY AS u(args)) k;
    FOR round IN 1 .. 100 LOOP
        taken := awa.take_keys_of_set(batch.ids, batch.uniqueness_list, batch.keys, batch.states);
        SELECT array_agg(k.holder) FILTER (WHERE k.is_ignored) AS holders,
               array_agg(k.key) FILTER (WHERE k.is_ignored) AS keys,
               array_agg(k.first_id) FILTER (WHERE k.is_ignored) AS ids,
               bool_or(k.is_rejected) AS has_conflict INTO ignored
          FROM (SELECT t.key, t.holder, min(u.id) AS first_id,
                       bool_and(t.holder <> u.id)
                           AND bool_or(u.unique_opts ->> 'on_conflict' = 'ignore') AS is_ignored,
                       bool_or(t.holder <> u.id AND u.unique_opts ->> 'on_conflict'
                                                    IS DISTINCT FROM 'ignore') AS is_rejected
                  FROM unnest(taken.keys, taken.holders) t(key, holder)
                  -- A full join is never a nested loop.
                  FULL JOIN ROWS FROM (unnest(batch.ids), unnest(batch.keys), unnest(p_options))
                       AS u(id, key) ON u.key = t.key
                 GROUP BY t.key, t.holder) k;
        EXIT WHEN ignored.holders IS NULL;
        IF NOT ignored.has_conflict THEN  -- otherwise, the set adds no job in a holder's place
            CONTINUE WHEN awa.supersede_holders(ignored.holders, ignored.keys, ignored.ids);
        END IF;
        EXIT WHEN CASE WHEN p_keeps_waiting THEN awa.keep_waiting(ignored.holders, ignored.keys)
                       ELSE awa.hold_keys(ignored.holders, ignored.keys) END;
    END LOOP;
    IF EXISTS (SELECT FROM awa.stranded_holders(
                   ARRAY(SELECT unnest(taken.holders) EXCEPT SELECT unnest(batch.ids)))) THEN
        -- Other transactions still wait for the deleted keys, so their order doesn't change.
        DELETE FROM awa.unique_keys k USING unnest(taken.keys, taken.holders) t(key, holder)
         WHERE k.key = t.key AND k.job_id = t.holder AND t.holder = ANY (batch.ids);
        RETURN QUERY SELECT * FROM awa.enqueue_each(p_args, p_options);
        RETURN;
    END IF;
    -- Jobs whose key was taken by an earlier job, of this set or another.
    RETURN QUERY
    SELECT u.ordinality::int, CASE WHEN t.holder <> ALL (batch.ids) THEN t.holder END, 'conflict',
           NULL::text, started
      FROM ROWS FROM (unnest(batch.ids), unnest(batch.keys), unnest(p_options)) WITH ORDINALITY
           AS u(id, key)
      JOIN unnest(taken.keys, taken.holders) t(key, holder) ON t.key = u.key
     WHERE t.holder <> u.id AND (t.holder < u.id OR t.holder <> ALL (batch.ids))
       AND u.unique_opts ->> 'on_conflict' IS DISTINCT FROM 'ignore'
     ORDER BY u.ordinality;
    IF FOUND THEN
        DELETE FROM awa.unique_keys k USING unnest(taken.keys, taken.holders) t(key, holder)
         WHERE k.key = t.key AND k.job_id = t.holder AND t.holder = ANY (batch.ids);
        RETURN;
    END IF;
    RETURN QUERY
    WITH settled AS MATERIALIZED (
        SELECT u.*, CASE WHEN t.holder < u.id OR t.holder <> ALL (batch.ids)
                         THEN t.holder END AS holder
          FROM (SELECT generate_subscripts(batch.ids, 1) AS ord, unnest(batch.ids) AS id,
                       unnest(batch.uniqueness_list) AS uniqueness, unnest(batch.keys) AS key,
                       unnest(batch.states) AS state, unnest(p_args) AS args,
                       unnest(p_options) AS options) u
          LEFT JOIN unnest(taken.keys, taken.holders) t(key, holder)
            ON t.key = u.key AND t.holder <> u.id
    ), stored AS MATERIALIZED (
        SELECT awa.insert_jobs(own_txid, started, array_agg(s.id ORDER BY s.ord),
                               array_agg(s.uniqueness ORDER BY s.ord),
                               array_agg(s.args ORDER BY s.ord),
                               array_agg(s.options ORDER BY s.ord))
          FROM settled s WHERE s.holder IS NULL HAVING count(*) > 0
    )
    SELECT s.ord, coalesce(s.holder, s.id),
           CASE WHEN s.holder IS NULL THEN 'inserted' ELSE 'ignored' END,
           CASE WHEN s.holder IS NULL THEN s.state END, started
      FROM settled s LEFT JOIN stored ON true ORDER BY s.ord;  -- a CTE that nothing reads isn't run
END $$;

-- Gives each free key to the first job of a set that wants it. Returns the keys and their holders.
-- index: the indexes of awa.settle_keys
-- bound: the given rows
CREATE OR REPLACE FUNCTION awa.take_keys_of_set(
    p_ids bigint[], p_recipes bytea[], p_keys bytea[], p_states text[],
    OUT keys bytea[], OUT holders bigint[])
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    ids bigint[];
BEGIN
    SELECT array_agg(k.key ORDER BY k.key) AS keys, array_agg(k.id ORDER BY k.key) AS ids
      INTO keys, ids
      FROM (SELECT u.key, min(u.id) FILTER (WHERE awa.holds_key_in(u.uniqueness, u.state)) AS id
              FROM unnest(p_ids, p_recipes, p_keys, p_states) u(id, uniqueness, key, state)
             WHERE u.key IS NOT NULL GROUP BY u.key) k;
    holders := awa.settle_keys(keys, ids);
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
