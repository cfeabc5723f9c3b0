-- Adds one job in the caller's transaction and returns its id.
-- moves: nothing -> available | scheduled
-- index: appends to ready_entries or deferred_jobs; a unique job also uses the primary key of
--        unique_keys
-- bound: one row; takes no lock that outlives the statement, except the lock of a unique key
-- params: see awa.job_options; run_at null: now; unique_opts null: not unique
-- A duplicate of a unique job returns the id of the job that holds the key if on_conflict is ignore
-- or replace, and fails with unique_violation if it is reject. awa.enqueue_many returns the outcome
-- instead.
CREATE OR REPLACE FUNCTION awa.enqueue(
    kind text, args json DEFAULT '{}', queue text DEFAULT 'default', priority int DEFAULT 2,
    run_at timestamptz DEFAULT NULL, max_attempts int DEFAULT 25, tags text[] DEFAULT NULL,
    metadata jsonb DEFAULT NULL, ordering_key text DEFAULT NULL, unique_opts jsonb DEFAULT NULL,
    concurrency_key text DEFAULT NULL, concurrency_limit int DEFAULT 1) RETURNS bigint
LANGUAGE plpgsql VOLATILE SECURITY DEFINER AS $$
DECLARE
    options constant awa.job_options := ROW(
        kind, queue, priority, run_at, max_attempts, tags, metadata, ordering_key, unique_opts,
        concurrency_key, concurrency_limit);
    enqueued record;
BEGIN
    IF metadata IS NOT NULL THEN PERFORM awa.check_complete(options); END IF;
    IF unique_opts IS NULL AND concurrency_key IS NULL THEN
        RETURN (awa.enqueue_alike(ARRAY[args], options)).job_ids[1];
    END IF;
    SELECT * INTO enqueued FROM awa.enqueue_many(ARRAY[args], jsonb_build_array(options));
    IF enqueued.outcome = 'conflict' THEN
        RAISE EXCEPTION 'job % holds the unique key', enqueued.job_id
            USING ERRCODE = '23505',
            HINT = 'Set on_conflict, or use awa.enqueue_many, which returns the outcome.';
    END IF;
    RETURN enqueued.job_id;
END $$;

-- Adds jobs that differ only in their arguments, and returns their ids in the order given.
-- moves: nothing -> available | scheduled
-- index: appends to ready_entries or deferred_jobs
-- bound: the given rows; the caller splits it at 10,000 jobs
-- params: the arguments of each job; options without unique_opts and concurrency_key
-- The transaction needs its id before it holds a position: a claim may pass a position whose row
-- isn't visible yet, and later finds that row by its transaction id.
CREATE OR REPLACE FUNCTION awa.enqueue_alike(
    p_args json[], o awa.job_options, OUT job_ids bigint[], OUT state text,
    OUT created_at timestamptz)
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET default_toast_compression = pglz AS $$
DECLARE
    own_txid constant xid8 := pg_current_xact_id();
    unused text;  -- assigning a call's result is faster than PERFORM, which starts the executor
BEGIN
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        PERFORM awa.require_read_committed();
    END IF;
    unused := awa.check_job(o);
    IF current_setting('awa.pause_points', true) <> '' THEN
        PERFORM awa.pause_point('enqueue.before_position');
    END IF;
    created_at := clock_timestamp();
    state := CASE WHEN o.run_at > created_at THEN 'scheduled' ELSE 'available' END;
    -- The positions are also the job IDs. Getting them from the insert with RETURNING would cost a
    -- fifth more.
    IF cardinality(p_args) = 1 THEN
        job_ids := ARRAY[nextval('awa.job_positions')];
    ELSE
        job_ids := ARRAY(SELECT nextval('awa.job_positions')
                           FROM generate_series(1, cardinality(p_args)));
    END IF;
    IF pg_column_size(p_args) > 1500 THEN
        PERFORM awa.prefer_lz4();
    END IF;
    unused := awa.insert_alike(own_txid, created_at, job_ids, p_args, o);
END $$;

-- Writes new jobs that differ only in their arguments, and wakes an idle worker.
-- moves: nothing -> available | scheduled
-- index: appends to ready_entries or deferred_jobs
-- bound: the given rows
-- params: the transaction's id, taken before the ids were drawn; the time of the call; ids,
--         arguments and checked options. For a single job, also its encoded uniqueness options, and
--         the concurrency key whose permit it has taken.
CREATE OR REPLACE FUNCTION awa.insert_alike(
    p_txid xid8, p_started timestamptz, p_ids bigint[], p_args json[], o awa.job_options,
    p_recipe bytea DEFAULT NULL, p_key text DEFAULT NULL) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    shard_count int;
    lanes int[];    -- the lanes over which the jobs are spread
    shard int;      -- the ordering key's shard (null: no ordering key)
    route bytea;    -- the ordering key, as the jobs store it
    key_limit smallint;
    unused text;
BEGIN
    -- If there is one shard, this query finds its lane, which saves a call.
    SELECT coalesce((SELECT m.enqueue_shards FROM awa.queue_meta m WHERE m.queue = o.queue), 1),
           (SELECT ARRAY[l.lane_id] FROM awa.lanes l
             WHERE l.queue = o.queue AND l.priority = o.priority AND l.enqueue_shard = 0
               AND l.copy = 0)
      INTO shard_count, lanes;
    IF o.ordering_key IS NOT NULL THEN
        shard := awa.shard_for(shard_count, o.ordering_key);
        route := awa.route_key(o.ordering_key);
    END IF;
    IF o.run_at > p_started THEN
        INSERT INTO awa.deferred_jobs
               (job_id, created_at, run_at, priority, max_attempts, route_shard, state, queue, kind,
                args, tags, metadata, unique_key, route_key)
        SELECT unnest(p_ids), p_started, o.run_at, o.priority, o.max_attempts, shard, 'scheduled',
               o.queue, o.kind, unnest(p_args), o.tags, o.metadata, p_recipe, route;
        RETURN;
    END IF;
    IF shard_count > 1 OR lanes IS NULL THEN
        lanes := awa.lanes_to_enter(o.queue, o.priority, shard_count, coalesce(
            shard, CASE WHEN cardinality(p_ids) = 1 THEN awa.shard_for(shard_count, NULL) END));
    END IF;
    IF p_key IS NOT NULL THEN key_limit := o.concurrency_limit; END IF;
    INSERT INTO awa.ready_entries
           (lane_seq, job_id, txid, ready_at, created_at, run_at, lane_id, slot, max_attempts,
            route_shard, kind, args, tags, metadata, unique_key, route_key, concurrency_key,
            concurrency_limit)
    SELECT job.id, job.id, p_txid, p_started, p_started, o.run_at,
           lanes[1 + (hashint8(job.id) & 2147483647) % cardinality(lanes)],
           (SELECT g.current_slot FROM awa.ring g), o.max_attempts, shard, o.kind, job.args,
           o.tags, o.metadata, p_recipe, route, p_key, key_limit
      FROM (SELECT unnest(p_ids) AS id, unnest(p_args) AS args) job;
    unused := awa.announce_jobs(o.queue);
END $$;

-- Returns the lane of p_shard, or the lanes of all shards if it is null. Creates missing lanes.
CREATE OR REPLACE FUNCTION awa.lanes_to_enter(
    p_queue text, p_priority int, p_shards int, p_shard int) RETURNS int[]
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    IF p_shards = 1 OR p_shard IS NOT NULL THEN
        RETURN ARRAY[awa.lane_for(p_queue, p_priority, coalesce(p_shard, 0))];
    END IF;
    RETURN ARRAY(SELECT awa.lane_for(p_queue, p_priority, s)
                   FROM generate_series(0, p_shards - 1) s);
END $$;

-- Runs awa.enqueue_alike in a transaction of its own. After the commit, it wakes an idle worker,
-- or the maintenance leader if the jobs run later.
-- moves: nothing -> available | scheduled
-- index: as awa.enqueue_alike
-- bound: the given rows, two commits
-- params: the arguments of each job; options as a JSON object. It commits, so it can't be called in
--         a transaction.
-- A transaction that notifies holds a server-wide lock while its commit waits for the disk. So the
-- jobs are committed first. The notification has its own commit, which doesn't wait for the disk.
-- A procedure that commits can't have a search_path, so it qualifies all functions and operators.
CREATE OR REPLACE PROCEDURE awa.enqueue_and_wake(
    p_args json[], p_options jsonb, INOUT job_ids bigint[] DEFAULT NULL,
    INOUT state text DEFAULT NULL,
    INOUT created_at timestamptz DEFAULT NULL)
LANGUAGE plpgsql AS $$
DECLARE
    options constant awa.job_options
        := pg_catalog.jsonb_populate_record(awa.default_options(), p_options);
    began_at constant timestamptz := pg_catalog.now();
    enqueued record;
    unused pg_catalog.text;
BEGIN
    unused := pg_catalog.set_config('awa.wake', 'later', true);
    enqueued := awa.enqueue_alike(p_args, options);
    job_ids := enqueued.job_ids;
    state := enqueued.state;
    created_at := enqueued.created_at;
    IF pg_catalog.current_setting('awa.wake') OPERATOR(pg_catalog.=) 'wanted' THEN
        COMMIT;
        unused := awa.check_inner_commit(began_at);
        unused := awa.wake_if_idle(
            CASE WHEN state OPERATOR(pg_catalog.=) 'available' THEN options.queue ELSE '' END);
    END IF;
END $$;

-- Raises an error if the COMMIT of a procedure may be missing on the synchronous standby.
-- params: when the committed transaction began, which is before the statement's timer started
-- Unlike other commits, that COMMIT is subject to statement_timeout. The timeout ends its wait for
-- the standby with only a warning, and the procedure continues.
CREATE OR REPLACE FUNCTION awa.check_inner_commit(p_began_at timestamptz) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    IF current_setting('synchronous_standby_names') <> ''
       AND clock_timestamp() - p_began_at
           >= nullif(current_setting('statement_timeout'), '0')::interval THEN
        RAISE EXCEPTION 'statement_timeout expired before the standby had confirmed the new jobs'
            USING ERRCODE = 'statement_completion_unknown';
    END IF;
END $$;

-- Wakes an idle worker for committed jobs. An error here must not make the caller believe that the
-- jobs don't exist; the worker finds them at its next poll.
-- bound: two lock calls
CREATE OR REPLACE FUNCTION awa.wake_if_idle(p_queue text) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    unused text;
BEGIN
    -- A full notification queue would fail the commit, where the handler below can't catch it.
    IF pg_notification_queue_usage() < 0.9 THEN
        unused := awa.skip_commit_wait();
        unused := awa.notify_if_idle(p_queue);
    END IF;
EXCEPTION WHEN OTHERS OR query_canceled THEN
    RAISE LOG 'could not wake the workers of queue %: %', p_queue, SQLERRM;
END $$;

-- Compresses large values with lz4 if the server has it, which takes half the time. The caller has
-- a SET clause for the setting, so that the rest of the transaction isn't affected. Neither that
-- clause nor a column may name lz4: a server without it couldn't restore the dump.
CREATE OR REPLACE FUNCTION awa.prefer_lz4() RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    SET LOCAL default_toast_compression = lz4;
EXCEPTION WHEN invalid_parameter_value THEN
    RETURN;
END $$;
