-- Adds one job, unless it is a duplicate. Returns the same columns as awa.enqueue_many.
-- moves: nothing -> available | scheduled; the moves of awa.replace_holder and
--        awa.supersede_holders
-- index: unique_keys primary key, the indexes of awa.admit_new and awa.insert_jobs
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
    uniqueness constant bytea := CASE WHEN o.unique_opts IS NOT NULL THEN awa.new_recipe(
        o.kind, p_args, o.unique_opts, coalesce(o.run_at, started), o.queue, o.metadata) END;
    job_key constant bytea := awa.held_key(uniqueness, o.queue);
    new_id constant bigint := nextval('awa.job_positions');
    rounds_limit constant int := 100;
    stranded_rounds_limit constant int := 5;  -- a longer lock belongs to another call
BEGIN
    IF awa.is_debounced(uniqueness) THEN
        SELECT * INTO job_id, outcome, state, created_at
          FROM awa.enqueue_debounced(p_args, o, uniqueness);
        RETURN;
    END IF;
    created_at := started;
    FOR round IN 1 .. rounds_limit LOOP
        IF uniqueness IS NOT NULL THEN
            job_id := awa.settle_key(
                job_key, CASE WHEN awa.holds_key_in(uniqueness, new_state) THEN new_id END);
        END IF;
        IF job_id IS NULL OR job_id = new_id THEN
            IF new_state = 'available' AND (CASE WHEN o.concurrency_key IS NULL THEN true
                                                 ELSE awa.admit_new(new_id, o) END) THEN
                PERFORM awa.append_job(own_txid, started, new_id, uniqueness, p_args, o);
            ELSE
                PERFORM awa.insert_jobs(own_txid, started, ARRAY[new_id], ARRAY[uniqueness],
                                        ARRAY[p_args], ARRAY[o]);
            END IF;
            job_id := new_id; outcome := 'inserted'; state := new_state;
            RETURN;
        END IF;
        IF o.unique_opts ->> 'on_conflict' IN ('ignore', 'replace') THEN
            CONTINUE WHEN awa.supersede_holders(ARRAY[job_id], ARRAY[job_key], ARRAY[new_id]);
        END IF;
        outcome := CASE
            WHEN o.unique_opts ->> 'on_conflict' = 'replace'
                THEN awa.replace_holder(own_txid, job_id, job_key, p_args, o)
            WHEN round <= stranded_rounds_limit
                THEN awa.replace_stranded(own_txid, job_id, job_key, p_args, o) END;
        IF coalesce(outcome, 'conflict') = 'conflict' THEN
            outcome := CASE o.unique_opts ->> 'on_conflict' WHEN 'ignore' THEN 'ignored'
                                                            ELSE 'conflict' END;
        END IF;
        IF outcome = 'ignored' AND round < rounds_limit THEN
            -- An operation may have stopped the job since its key was read.
            CONTINUE WHEN NOT CASE WHEN p_keeps_waiting
                                   THEN awa.keep_waiting(ARRAY[job_id], ARRAY[job_key])
                                   ELSE awa.hold_keys(ARRAY[job_id], ARRAY[job_key]) END;
        END IF;
        IF outcome <> 'again' THEN RETURN; END IF;
        PERFORM pg_sleep(0.01);
    END LOOP;
    outcome := 'conflict';
END $$;

-- Writes a new job that waits for nothing into its lane, and wakes an idle worker.
-- moves: nothing -> available
-- index: appends to ready_entries
-- params: as awa.insert_jobs, for one job, which has a permit if it has a concurrency key
CREATE OR REPLACE FUNCTION awa.append_job(
    p_txid xid8, p_started timestamptz, p_id bigint, p_recipe bytea, p_args json, o awa.job_options)
RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    shards constant int := (SELECT m.enqueue_shards FROM awa.queue_meta m WHERE m.queue = o.queue);
    shard constant int := awa.shard_for(coalesce(shards, 1), o.ordering_key);
    lane constant int := awa.lane_for(o.queue, o.priority, shard);
BEGIN
    INSERT INTO awa.ready_entries
           (lane_seq, job_id, txid, ready_at, created_at, run_at, lane_id, slot, max_attempts,
            route_shard, kind, args, tags, metadata, unique_key, route_key, concurrency_key,
            concurrency_limit)
    VALUES (p_id, p_id, p_txid, p_started, p_started, o.run_at, lane,
            (SELECT g.current_slot FROM awa.ring g), o.max_attempts,
            CASE WHEN o.ordering_key IS NOT NULL THEN shard END, o.kind, p_args, o.tags, o.metadata,
            p_recipe, awa.route_key(o.ordering_key), o.concurrency_key,
            CASE WHEN o.concurrency_key IS NOT NULL THEN o.concurrency_limit END);
    PERFORM awa.announce_jobs(o.queue);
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
