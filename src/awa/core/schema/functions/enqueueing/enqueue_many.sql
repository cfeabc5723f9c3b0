-- Adds jobs in the caller's transaction, each with its own options; returns what happened to each,
-- in the order given.
-- moves: nothing -> available | scheduled
-- index: appends to ready_entries and deferred_jobs; then the indexes of awa.admit, and the primary
--        key of unique_keys
-- bound: the given rows; the caller splits it at 10,000 jobs
-- params: the arguments of each job, and an array with an object for each job (see
--         awa.job_options); what an object leaves out has its default. If the first has
--         "alone": true, the transaction has no other changes, so no job is kept waiting for it.
-- The outcome is inserted, or, for a duplicate of a unique job, ignored, replaced or conflict. Then
-- job_id is the id of the job that holds the key, and state is null. If one job conflicts, none is
-- inserted, and only the conflicts are returned; job_id is null if the holder is in the same set.
CREATE OR REPLACE FUNCTION awa.enqueue_many(p_args json[], p_options jsonb)
RETURNS TABLE (ord int, job_id bigint, outcome text, state text, created_at timestamptz)
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET default_toast_compression = pglz AS $$
#variable_conflict use_column
DECLARE
    own_txid constant xid8 := pg_current_xact_id();
    n constant int := jsonb_array_length(p_options);
    keeps_waiting constant boolean := p_options #> '{0,alone}' IS DISTINCT FROM 'true';
    single awa.job_options;
    added record;
    options awa.job_options[];
    started timestamptz;
    ids bigint[];
    unused text;
BEGIN
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        PERFORM awa.require_read_committed();
    END IF;
    IF coalesce(n, 0) <> cardinality(p_args) THEN
        RAISE EXCEPTION '% jobs have arguments, and % have options', cardinality(p_args),
            coalesce(n, 0) USING ERRCODE = '22023';
    END IF;
    IF pg_column_size(p_args) > 1500 THEN PERFORM awa.prefer_lz4(); END IF;
    IF n = 1 THEN
        single := jsonb_populate_record(awa.default_options(), p_options -> 0);
        unused := awa.check_job(single);
        added := awa.enqueue_one(p_args[1], single, keeps_waiting);
        ord := 1;
        job_id := added.job_id;
        outcome := added.outcome;
        state := added.state;
        created_at := added.created_at;
        RETURN NEXT;
        RETURN;
    END IF;
    started := clock_timestamp();
    options := ARRAY(SELECT jsonb_populate_recordset(awa.default_options(), p_options));
    PERFORM awa.check_jobs(options);
    IF EXISTS (SELECT FROM unnest(options) o WHERE o.unique_opts ->> 'on_conflict' = 'replace') THEN
        RETURN QUERY SELECT * FROM awa.enqueue_each(p_args, options);
        RETURN;
    ELSIF EXISTS (SELECT FROM unnest(options) o WHERE o.unique_opts IS NOT NULL) THEN
        RETURN QUERY SELECT * FROM awa.enqueue_unique(p_args, options, keeps_waiting);
        RETURN;
    END IF;
    ids := ARRAY(SELECT nextval('awa.job_positions') FROM generate_series(1, n));
    PERFORM awa.insert_jobs(own_txid, started, ids, NULL, p_args, options);
    RETURN QUERY SELECT u.ordinality::int, u.id, 'inserted',
                        CASE WHEN u.run_at > started THEN 'scheduled' ELSE 'available' END, started
                   FROM ROWS FROM (unnest(ids), unnest(options)) WITH ORDINALITY AS u(id);
END $$;

-- Writes new jobs whose ids are known, and wakes idle workers.
-- moves: nothing -> available | scheduled
-- index: appends to ready_entries and deferred_jobs, then the indexes of awa.admit
-- bound: the given rows
-- params: the transaction's id, taken before the ids were drawn; the time of the call; ids;
--         uniqueness options (null: not unique); arguments and options, checked; the steps of
--         workflows that they belong to (null: none)
-- Jobs with a concurrency key wait in deferred_jobs. As many as their keys have room for go on to
-- their lanes at once.
CREATE OR REPLACE FUNCTION awa.insert_jobs(
    p_txid xid8, p_started timestamptz, p_ids bigint[], p_recipes bytea[], p_args json[],
    p_options awa.job_options[], p_parent_steps bigint[] DEFAULT NULL) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    WITH queues AS MATERIALIZED (
        SELECT q.queue, coalesce(m.enqueue_shards, 1) AS shards
          FROM (SELECT DISTINCT o.queue FROM unnest(p_options) o) q
          LEFT JOIN awa.queue_meta m ON m.queue = q.queue
    ), new_jobs AS MATERIALIZED (
        SELECT u.*, awa.shard_for(q.shards, u.ordering_key) AS shard,
               coalesce(u.run_at > p_started, false) AS later
          FROM ROWS FROM (unnest(p_ids), unnest(p_recipes), unnest(p_args), unnest(p_parent_steps),
                          unnest(p_options)) AS u(id, uniqueness, args, parent_step)
          JOIN queues q ON q.queue = u.queue
    ), lanes AS MATERIALIZED (
        -- In one order, so that two transactions that create the same lanes can't deadlock.
        SELECT k.queue, k.priority, k.shard, awa.lane_for(k.queue, k.priority, k.shard) AS lane_id
          FROM (SELECT DISTINCT g.queue, g.priority, g.shard FROM new_jobs g
                 WHERE NOT g.later AND g.concurrency_key IS NULL
                 ORDER BY g.queue, g.priority, g.shard) k
    ), deferred AS (
        INSERT INTO awa.deferred_jobs
               (job_id, created_at, run_at, priority, max_attempts, route_shard, state, queue, kind,
                args, tags, metadata, unique_key, route_key, concurrency_key, concurrency_limit,
                parent_step)
        SELECT g.id, p_started, coalesce(g.run_at, p_started), g.priority, g.max_attempts,
               CASE WHEN g.ordering_key IS NOT NULL THEN g.shard END,
               CASE WHEN g.later THEN 'scheduled' ELSE 'available' END, g.queue, g.kind, g.args,
               g.tags, g.metadata, g.uniqueness, awa.route_key(g.ordering_key),
               g.concurrency_key,
               CASE WHEN g.concurrency_key IS NOT NULL THEN g.concurrency_limit END, g.parent_step
          FROM new_jobs g WHERE g.later OR g.concurrency_key IS NOT NULL
    )
    INSERT INTO awa.ready_entries
           (lane_seq, job_id, txid, ready_at, created_at, run_at, lane_id, slot, max_attempts,
            route_shard, kind, args, tags, metadata, unique_key, route_key, parent_step)
    SELECT g.id, g.id, p_txid, p_started, p_started, g.run_at, l.lane_id, c.current_slot,
           g.max_attempts, CASE WHEN g.ordering_key IS NOT NULL THEN g.shard END, g.kind, g.args,
           g.tags, g.metadata, g.uniqueness, awa.route_key(g.ordering_key), g.parent_step
      FROM new_jobs g
      JOIN lanes l ON l.queue = g.queue AND l.priority = g.priority AND l.shard = g.shard
     CROSS JOIN awa.ring c
     WHERE NOT g.later AND g.concurrency_key IS NULL;
    PERFORM awa.announce_jobs(k.queue)
       FROM (SELECT DISTINCT o.queue FROM unnest(p_options) o
              WHERE o.concurrency_key IS NULL AND (o.run_at > p_started) IS NOT TRUE
              ORDER BY o.queue) k;
    IF EXISTS (SELECT FROM unnest(p_options) o WHERE o.concurrency_key IS NOT NULL) THEN
        PERFORM awa.check_sequential(o, p_started) FROM unnest(p_options) o
          WHERE awa.is_sequential(o.concurrency_key, o.metadata)
            AND awa.awaits_turn(p_parent_steps[1], o.run_at) IS NOT TRUE;
        PERFORM awa.pause_point('enqueue.before_admission');
        PERFORM awa.admit(p_txid, ARRAY(SELECT o.concurrency_key FROM unnest(p_options) o
                                         WHERE (o.run_at > p_started) IS NOT TRUE));
    END IF;
END $$;

-- Adds jobs for the coordinator of Citus. Returns the rows of awa.enqueue_many as JSON, with the
-- holders of unique keys if the role may read jobs.
-- bound: as awa.enqueue_many, and one lookup for each duplicate
-- params: the arguments of each job; an object with their options, and the databases of the
--         caller's fleet
-- Citus prepares a transaction that writes on several nodes, which fails once it has notified.
CREATE OR REPLACE FUNCTION awa.enqueue_routed(p_args json[], p_request jsonb) RETURNS json
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    jobs json;
    held bigint[];
    holders json;
    deleted json;
BEGIN
    IF (p_request -> 'databases' ? awa.fleet_name()) IS NOT TRUE THEN
        RETURN json_build_object('refused', 'outside');
    END IF;
    SET LOCAL awa.wake TO 'never';
    SELECT json_agg(e ORDER BY e.ord),
           array_agg(DISTINCT e.job_id) FILTER (WHERE e.outcome IN ('ignored', 'replaced'))
      INTO jobs, held
      FROM (SELECT m.ord, m.job_id, m.state, m.created_at, m.outcome
              FROM awa.enqueue_many(p_args, p_request -> 'options') m) e;
    IF held IS NOT NULL AND has_table_privilege('awa.jobs', 'SELECT') THEN
        holders := to_json(ARRAY(SELECT j FROM unnest(held) h(id), awa.find_job(h.id) j));
        deleted := to_json(ARRAY(SELECT json_build_array(k.job_id, k.state)
                                   FROM awa.kept_unique_keys k WHERE k.job_id = ANY (held)));
    END IF;
    RETURN json_build_object('jobs', jobs, 'holders', holders, 'deleted_holders', deleted);
END $$;
