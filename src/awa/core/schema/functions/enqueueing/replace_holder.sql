-- Gives the job that holds a unique key the arguments and options of its duplicate, if that job is
-- still waiting to start.
-- moves: available | scheduled | retryable -> available | scheduled
-- index: the indexes of awa.lock_holder, unique_keys primary key
-- bound: one job
-- params: the transaction id; the holder and its key; the duplicate's arguments and options.
--         Returns replaced, conflict (the job is running, has begun work that it will continue, or
--         has ended and keeps its key), or again (the job is locked or has lost the key).
-- An available job goes to the end of its lane.
CREATE OR REPLACE FUNCTION awa.replace_holder(
    p_txid xid8, p_holder bigint, p_key bytea, p_args json, o awa.job_options) RETURNS text
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    place record;
    why text;
    old awa.deferred_jobs;
BEGIN
    PERFORM awa.pause_point('unique.before_lock');
    SELECT * INTO place FROM awa.lock_holder(p_holder);
    IF NOT FOUND THEN why := awa.explain_holder(p_holder); END IF;
    PERFORM awa.pause_point('unique.before_replace');
    -- A new statement after the locks, because the job may have lost its key in the meantime.
    IF NOT EXISTS (SELECT FROM awa.unique_keys k WHERE k.key = p_key AND k.job_id = p_holder)
        THEN RETURN 'again'; END IF;
    IF why IS NOT NULL THEN RETURN CASE why WHEN 'locked' THEN 'again' ELSE 'conflict' END; END IF;
    IF place.lane_id IS NULL THEN
        SELECT * INTO old FROM awa.deferred_jobs d WHERE d.job_id = p_holder
           AND d.state IN ('scheduled', 'retryable', 'available');
    ELSE
        SELECT * INTO old
          FROM awa.jobs_at(ARRAY[place.lane_id], ARRAY[place.lane_seq], place.slot);
    END IF;
    -- A journal, or the result of a callback, belongs to the old arguments.
    IF old.job_id IS NULL OR awa.continues_work(old.metadata)
       OR awa.with_journal(ARRAY[p_holder]) <> '{}' THEN
        RETURN 'conflict';
    ELSIF place.lane_id IS NULL THEN
        PERFORM awa.replace_deferred(p_txid, old, awa.replaced_job(old, p_args, o));
    ELSE
        PERFORM awa.leave_lanes(ARRAY[place.lane_id], ARRAY[place.lane_seq], ARRAY[place.slot],
                                'replaced');
        PERFORM awa.replace_ready(p_txid, old, awa.replaced_job(old, p_args, o));
    END IF;
    RETURN 'replaced';
END $$;

-- Returns a job with the arguments, priority and run_at of its duplicate, and with what belongs to
-- these arguments: the kind, the keys and Awa's own metadata.
-- index: queue_meta and task_keys primary keys
CREATE OR REPLACE FUNCTION awa.replaced_job(p_job awa.deferred_jobs, p_args json, o awa.job_options)
RETURNS awa.deferred_jobs
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    job awa.deferred_jobs := p_job;
    -- These describe the old arguments.
    outdated text[] := '{_awa_call,_awa_progress,_awa_expires,_awa_resumes,_awa_timeout}';
    shards int;
BEGIN
    job.replaced_at := clock_timestamp();
    job.kind := o.kind;
    job.args := p_args;
    IF job.errors -> -1 ? 'arguments' THEN  -- a worker didn't know one of the old arguments
        job.errors := nullif(job.errors - -1, '[]');
    END IF;
    job.priority := o.priority;
    job.run_at := coalesce(o.run_at, job.replaced_at);
    IF job.state = 'available' AND job.run_at > job.replaced_at THEN
        job.state := 'scheduled';
    END IF;
    IF o.kind <> p_job.kind THEN
        outdated := outdated || '_awa_workflow'::text;
        -- Another task needs its own queue. If that is the same, an operator's move stays in force.
        IF o.queue <> coalesce(job.metadata ->> '_awa_original_queue', job.queue) THEN
            job.queue := o.queue;
            outdated := outdated || '_awa_original_queue'::text;
        END IF;
    END IF;
    job.metadata := nullif((coalesce(job.metadata, '{}') - outdated) || coalesce(
        (SELECT jsonb_object_agg(m.key, m.value) FROM jsonb_each(o.metadata) m
          WHERE starts_with(m.key, '_awa_')), '{}'), '{}');
    IF o.concurrency_key IS NOT NULL THEN
        job.concurrency_key := o.concurrency_key;
        job.concurrency_limit := o.concurrency_limit;
    ELSIF job.concurrency_key IS NOT NULL THEN  -- the producer may not have imported the task
        job.concurrency_key := coalesce(
            awa.edited_key(job.concurrency_key, p_job.kind, p_job.args, p_args),
            job.concurrency_key);
    END IF;
    IF o.ordering_key IS NOT NULL OR job.route_shard IS NOT NULL THEN
        shards := coalesce((SELECT m.enqueue_shards FROM awa.queue_meta m
                             WHERE m.queue = job.queue), 1);
        job.route_key := coalesce(awa.route_key(o.ordering_key), job.route_key);
        job.route_shard := CASE WHEN o.ordering_key IS NULL THEN job.route_shard % shards
                                ELSE awa.shard_for(shards, o.ordering_key) END;
    END IF;
    RETURN job;
END $$;

-- Stores the new values of a deferred job that the caller has locked, and promotes it if it is due.
-- moves: scheduled | retryable -> the same | available; available (parked) -> the same | scheduled
-- index: deferred_jobs primary key
-- bound: one job
CREATE OR REPLACE FUNCTION awa.replace_deferred(p_txid xid8, p_old awa.deferred_jobs,
                                                j awa.deferred_jobs) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    UPDATE awa.deferred_jobs d
       SET (run_at, priority, max_attempts, route_shard, state, queue, kind, args, tags, metadata,
            errors, kept_columns)
         = (j.run_at, j.priority, j.max_attempts, j.route_shard, j.state, j.queue, j.kind, j.args,
            j.tags, j.metadata, j.errors, j.kept_columns),
           has_turn = CASE WHEN d.concurrency_key = j.concurrency_key THEN d.has_turn END
     WHERE d.job_id = j.job_id;
    IF p_old.concurrency_key IS NOT NULL THEN  -- a workflow keeps its permit after a crash
        PERFORM awa.release_places(p_txid, ARRAY[j.job_id], ARRAY[p_old.concurrency_key]);
    END IF;
    IF j.state <> p_old.state THEN
        PERFORM awa.follow_keys(ARRAY[j.job_id], ARRAY[j.unique_key], ARRAY[j.queue],
                                ARRAY[p_old.state], ARRAY[j.state]);
    ELSIF j.state = 'available' THEN
        PERFORM awa.admit(p_txid, ARRAY[j.concurrency_key]);
    ELSIF j.run_at <= j.replaced_at THEN
        PERFORM awa.make_ready(p_txid, ARRAY[j.job_id]);
        PERFORM awa.announce_jobs(j.queue);
    END IF;
END $$;

-- Inserts the new row of a job that the caller has taken out of its lane.
-- moves: available -> available | scheduled
-- index: the indexes of awa.release_places and awa.admit
-- bound: one job
-- The job keeps the permit of its concurrency key only if it stays available with the same key.
CREATE OR REPLACE FUNCTION awa.replace_ready(p_txid xid8, p_old awa.deferred_jobs,
                                             j awa.deferred_jobs) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    IF j.state = 'available' AND (j.concurrency_key, j.concurrency_limit)
       IS NOT DISTINCT FROM (p_old.concurrency_key, p_old.concurrency_limit) THEN
        INSERT INTO awa.ready_entries
               (lane_seq, job_id, txid, created_at, run_at, lane_id, slot, attempt, max_attempts,
                route_shard, kind, args, tags, metadata, errors, kept_columns)
        SELECT nextval('awa.job_positions'), j.job_id, p_txid, j.created_at, j.run_at,
               awa.lane_for(j.queue, j.priority,
                            coalesce(j.route_shard, awa.shard_for(m.enqueue_shards, NULL), 0)),
               g.current_slot, j.attempt, j.max_attempts, j.route_shard, j.kind, j.args, j.tags,
               j.metadata, j.errors, j.kept_columns
          FROM awa.ring g LEFT JOIN awa.queue_meta m ON m.queue = j.queue;
        PERFORM awa.announce_jobs(j.queue);
        RETURN;
    END IF;
    INSERT INTO awa.deferred_jobs
           (job_id, created_at, run_at, priority, attempt, max_attempts, route_shard, state, queue,
            kind, args, tags, metadata, errors, kept_columns)
    VALUES (j.job_id, j.created_at, j.run_at, j.priority, j.attempt, j.max_attempts, j.route_shard,
            j.state, j.queue, j.kind, j.args, j.tags, j.metadata, j.errors, j.kept_columns);
    IF p_old.concurrency_key IS NOT NULL THEN
        PERFORM awa.release_places(p_txid, ARRAY[j.job_id], ARRAY[p_old.concurrency_key]);
    END IF;
    IF j.state = 'available' THEN
        PERFORM awa.admit(p_txid, ARRAY[j.concurrency_key]);
    ELSE
        PERFORM awa.follow_keys(ARRAY[j.job_id], ARRAY[j.unique_key], ARRAY[j.queue],
                                ARRAY['available'], ARRAY[j.state]);
    END IF;
END $$;

-- Returns the jobs that wait for a worker that knows one of their arguments. Keeps no lock.
-- index: deferred_jobs primary key, ready_entries (job_id); seq scan of runtimes, a small table
-- bound: the given jobs
-- Such a job becomes due from time to time. It still counts then, unless a worker that may know the
-- argument has started meanwhile.
CREATE OR REPLACE FUNCTION awa.stranded_holders(p_jobs bigint[])
RETURNS TABLE (job_id bigint, args json, shape jsonb)
LANGUAGE plpgsql VOLATILE SET plan_cache_mode = force_generic_plan SET enable_bitmapscan = off AS $$
#variable_conflict use_column
DECLARE
    ids bigint[];
    calls json[];
    shapes jsonb[];
BEGIN
    BEGIN
        PERFORM awa.begin_ring_read();
        SELECT array_agg(given.id), array_agg(job.args), array_agg(job.metadata -> '_awa_call')
          INTO ids, calls, shapes
          FROM unnest(p_jobs) given(id)
         CROSS JOIN LATERAL (
               SELECT d.kind, d.args, d.metadata, d.errors -> -1 AS error,
                      d.unknown_until = d.run_at AS is_returned, d.state = 'available' AS is_due
                 FROM awa.deferred_jobs d WHERE d.job_id = given.id
               UNION ALL
               (SELECT e.kind, e.args, e.metadata, e.errors -> -1, false, true
                  FROM awa.ready_entries e WHERE e.job_id = given.id
                 ORDER BY e.lane_seq DESC LIMIT 1)
               LIMIT 1) job
         WHERE job.error ? 'arguments'
           AND (job.is_returned OR job.is_due AND NOT EXISTS (
                    SELECT FROM awa.runtimes r WHERE r.state = 'alive' AND job.kind = ANY (r.kinds)
                       AND r.started_at > (job.error ->> 'at')::timestamptz));
        RAISE EXCEPTION 'release the locks' USING ERRCODE = 'AW003';
    EXCEPTION WHEN SQLSTATE 'AW003' THEN
        NULL;
    END;
    RETURN QUERY SELECT * FROM unnest(ids, calls, shapes);
END $$;

-- Replaces the holder of a key if it waits for an unknown argument, whatever the duplicate's
-- on_conflict says. Otherwise all later calls would vanish in a job that may never run.
-- moves: the moves of awa.replace_holder
-- index: the indexes of awa.stranded_holders and awa.replace_holder
-- bound: one job
-- params: as awa.replace_holder. Returns its result, or null if the holder is an ordinary job, or
--         the duplicate would wait just the same.
CREATE OR REPLACE FUNCTION awa.replace_stranded(
    p_txid xid8, p_holder bigint, p_key bytea, p_args json, o awa.job_options) RETURNS text
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    holder record;
BEGIN
    -- With the comparison as its condition, this query would be planned again for each call.
    SELECT * INTO holder FROM awa.stranded_holders(ARRAY[p_holder]);
    IF NOT FOUND THEN RETURN NULL; END IF;
    IF (holder.args::text, holder.shape)
       IS NOT DISTINCT FROM (p_args::text, o.metadata -> '_awa_call') THEN
        RETURN NULL;
    END IF;
    -- Seconds would count from the enqueue of the old call.
    IF jsonb_typeof(o.metadata -> '_awa_expires') = 'number' THEN
        o.metadata := awa.with_expiry(o.metadata, to_jsonb(clock_timestamp() + make_interval(
            secs => (o.metadata -> '_awa_expires')::float8)));
    END IF;
    RETURN awa.replace_holder(p_txid, p_holder, p_key, p_args, o);
END $$;
