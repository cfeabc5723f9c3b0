-- Adds one job, unless it is a duplicate. Returns the same columns as awa.enqueue_many.
-- moves: nothing -> available | scheduled; the moves of awa.replace_holder and
--        awa.supersede_holders
-- index: unique_keys primary key, the indexes of awa.admit_new, awa.insert_alike and
--        awa.insert_jobs
-- bound: one row; waits for transactions that are about to take or release the key, as any unique
--        index does
-- params: arguments and options, which have been checked; whether an ignored call keeps the holder
--         waiting (see awa.keep_waiting)
-- The key is taken before the job is written. If another transaction was about to take or release
-- it, the insert waits, and a new statement then reads the holder. If there is none any more, the
-- loop tries again.
CREATE OR REPLACE FUNCTION awa.enqueue_one(
    p_args json, o awa.job_options, p_keeps_waiting boolean DEFAULT true, OUT job_id bigint,
    OUT outcome text, OUT state text, OUT created_at timestamptz)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    own_txid constant xid8 := pg_current_xact_id();
    started constant timestamptz := clock_timestamp();
    new_state constant text := CASE WHEN o.run_at > started THEN 'scheduled' ELSE 'available' END;
    new_id constant bigint := nextval('awa.job_positions');
    rounds_limit constant int := 100;
    uniqueness bytea;
    job_key bytea;
    unused text;
BEGIN
    created_at := started;
    IF o.unique_opts IS NOT NULL THEN
        uniqueness := awa.new_recipe(o.kind, p_args, o.unique_opts, coalesce(o.run_at, started),
                                     o.queue, o.metadata);
        IF awa.is_debounced(uniqueness) THEN
            SELECT * INTO job_id, outcome, state, created_at
              FROM awa.enqueue_debounced(p_args, o, uniqueness);
            RETURN;
        END IF;
        job_key := awa.held_key(uniqueness, o.queue);
        FOR round IN 1 .. rounds_limit LOOP
            job_id := awa.settle_key(
                job_key, CASE WHEN awa.holds_key_in(uniqueness, new_state) THEN new_id END);
            EXIT WHEN job_id IS NULL OR job_id = new_id;
            outcome := awa.resolve_duplicate(own_txid, job_id, job_key, new_id, p_args, o, round);
            IF outcome = 'ignored' AND round < rounds_limit THEN
                -- An operation may have stopped the job since its key was read.
                CONTINUE WHEN NOT CASE WHEN p_keeps_waiting
                                       THEN awa.keep_waiting(ARRAY[job_id], ARRAY[job_key])
                                       ELSE awa.hold_keys(ARRAY[job_id], ARRAY[job_key]) END;
            END IF;
            IF outcome <> 'again' THEN RETURN; END IF;
            IF round = rounds_limit THEN
                outcome := 'conflict';
                RETURN;
            END IF;
        END LOOP;
    END IF;
    IF (CASE WHEN o.concurrency_key IS NULL THEN true
             WHEN new_state = 'available' THEN awa.admit_new(new_id, o) END) THEN
        unused := awa.insert_alike(own_txid, started, ARRAY[new_id], ARRAY[p_args], o, uniqueness,
                                   o.concurrency_key);
    ELSE
        unused := awa.insert_jobs(own_txid, started, ARRAY[new_id], ARRAY[uniqueness],
                                  ARRAY[p_args], ARRAY[o]);
    END IF;
    job_id := new_id;
    outcome := 'inserted';
    state := new_state;
END $$;

-- Applies a duplicate's on_conflict to the job that holds its key. Returns ignored, replaced,
-- conflict, or again if the caller has to take the key again.
-- moves: the moves of awa.replace_holder and awa.supersede_holders
-- bound: one job; waits 10 ms for a job that is locked
-- params: the transaction id; the holder and its key; the duplicate's id, arguments and options;
--         the number of the caller's try
CREATE OR REPLACE FUNCTION awa.resolve_duplicate(
    p_txid xid8, p_holder bigint, p_key bytea, p_job bigint, p_args json, o awa.job_options,
    p_round int) RETURNS text
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    stranded_rounds_limit constant int := 5;  -- a longer lock belongs to another call
    on_conflict constant text := o.unique_opts ->> 'on_conflict';
    outcome text;
BEGIN
    IF on_conflict IN ('ignore', 'replace') THEN
        IF awa.supersede_holders(ARRAY[p_holder], ARRAY[p_key], ARRAY[p_job]) THEN
            RETURN 'again';
        END IF;
    END IF;
    IF on_conflict = 'replace' THEN
        outcome := awa.replace_holder(p_txid, p_holder, p_key, p_args, o);
    ELSIF p_round <= stranded_rounds_limit THEN
        outcome := awa.replace_stranded(p_txid, p_holder, p_key, p_args, o);
    END IF;
    IF outcome = 'again' THEN PERFORM pg_sleep(0.01); END IF;
    IF outcome <> 'conflict' THEN RETURN outcome; END IF;
    RETURN CASE on_conflict WHEN 'ignore' THEN 'ignored' ELSE 'conflict' END;
END $$;

-- Takes a unique key for a job if it is free, and returns the job that holds it now. With a null
-- job, only returns the holder, or null.
-- index: unique_keys primary key
-- bound: 100 tries; it tries again only if another job got in the way
CREATE OR REPLACE FUNCTION awa.settle_key(p_key bytea, p_job bigint) RETURNS bigint
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    holder bigint;
BEGIN
    FOR round IN 1 .. 100 LOOP
        IF p_job IS NOT NULL THEN
            INSERT INTO awa.unique_keys (key, job_id) VALUES (p_key, p_job) ON CONFLICT DO NOTHING;
            IF FOUND THEN RETURN p_job; END IF;
        END IF;
        PERFORM awa.pause_point('unique.after_take');
        SELECT k.job_id INTO holder FROM awa.unique_keys k WHERE k.key = p_key;
        IF holder IS NOT NULL OR p_job IS NULL THEN RETURN holder; END IF;
    END LOOP;
    RAISE EXCEPTION 'the unique key was taken by other jobs 100 times in a row'
        USING ERRCODE = '40001', HINT = 'Try again.';
END $$;

-- Returns the job that holds the unique key of a job with these arguments and options, or null.
-- index: the indexes of awa.new_recipe
CREATE OR REPLACE FUNCTION awa.unique_holder(
    kind text, args json, queue text, unique_opts jsonb, run_at timestamptz DEFAULT NULL,
    metadata jsonb DEFAULT NULL)
RETURNS bigint
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    -- A variable, because the query would compute it again for each row.
    job_key bytea;
BEGIN
    PERFORM awa.check_unique_opts(unique_opts);
    job_key := awa.held_key(awa.new_recipe(
        kind, args, unique_opts, coalesce(run_at, clock_timestamp()), queue, metadata), queue);
    RETURN (SELECT k.job_id FROM awa.unique_keys k WHERE k.key = job_key);
END $$;
