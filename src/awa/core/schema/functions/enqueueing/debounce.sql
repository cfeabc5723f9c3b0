-- Functions for debounced jobs. Such a job holds a unique key while it waits, so that the next call
-- finds and replaces it. The claim releases the key, so that a call during the run adds one more
-- job, which a concurrency key keeps waiting. See docs/internals/tasks.md#debouncing.

-- Adds a debounced job, or replaces the waiting one. Returns the same columns as awa.enqueue_many.
-- moves: nothing -> scheduled; the moves of awa.replace_holder, awa.supersede_holders and
--        awa.cancel_superseded
-- index: the indexes of the functions that it calls
-- bound: one job, 1,000 tries; waits for open transactions that have called with the same key
-- params: arguments and options, which have been checked; the result of awa.new_recipe
CREATE OR REPLACE FUNCTION awa.enqueue_debounced(
    p_args json, o awa.job_options, p_recipe bytea, OUT job_id bigint, OUT outcome text,
    OUT state text, OUT created_at timestamptz)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    own_txid constant xid8 := pg_current_xact_id();
    job_key constant bytea := awa.held_key(p_recipe, o.queue);
    suffix constant text := awa.scope_suffix(p_recipe);
    no_job constant bigint := 0;
    new_id bigint;  -- only if this call has superseded the holder
BEGIN
    IF o.concurrency_key IS NULL THEN
        RAISE EXCEPTION 'a debounced job needs a concurrency key' USING ERRCODE = '22023';
    END IF;
    IF right(o.concurrency_key, length(suffix)) <> suffix THEN  -- an exported key has it already
        IF length(o.concurrency_key || suffix) > 200 THEN
            o.concurrency_key
                := 'debounce:' || encode(sha256(convert_to(o.concurrency_key, 'UTF8')), 'hex');
        END IF;
        o.concurrency_key := o.concurrency_key || suffix;
    END IF;
    FOR round IN 1 .. 1000 LOOP
        PERFORM awa.pause_point('debounce.before_key');
        job_id := awa.settle_key(job_key, no_job);
        PERFORM awa.pause_point('debounce.after_key');
        IF job_id <> no_job AND EXISTS (SELECT FROM awa.about_to_stop(ARRAY[job_id])) THEN
            new_id := nextval('awa.job_positions');
            CONTINUE WHEN awa.supersede_holders(ARRAY[job_id], ARRAY[job_key], ARRAY[new_id]);
            new_id := NULL;
        END IF;
        created_at := clock_timestamp();
        o.run_at := created_at + awa.debounce_time(o, 'seconds');
        IF job_id = no_job THEN
            -- Drawn while the key is held, so that the later call has the higher id.
            job_id := coalesce(new_id, nextval('awa.job_positions'));
            UPDATE awa.unique_keys k SET job_id = enqueue_debounced.job_id WHERE k.key = job_key;
            PERFORM awa.insert_jobs(own_txid, created_at, ARRAY[job_id], ARRAY[p_recipe],
                                    ARRAY[p_args], ARRAY[o]);
            PERFORM awa.cancel_superseded(ARRAY[job_key]);
            outcome := 'inserted'; state := 'scheduled';
            RETURN;
        ELSIF awa.replace_debounced(own_txid, job_id, job_key, p_args, o) THEN
            outcome := 'replaced';
            RETURN;
        END IF;
    END LOOP;
    RAISE EXCEPTION 'other calls changed the debounced job 1,000 times in a row'
        USING ERRCODE = '40001', HINT = 'Try again.';
END $$;

-- Returns the `seconds` or `max_seconds` of a debounced call. Null if it has none.
CREATE OR REPLACE FUNCTION awa.debounce_time(o awa.job_options, p_name text) RETURNS interval
LANGUAGE sql IMMUTABLE
    RETURN make_interval(secs => (o.unique_opts -> 'debounce' ->> p_name)::float8);

-- Gives the holder of a key the arguments of a call, and returns true. Returns false if the caller
-- has to look for the holder again: it was locked, has lost the key, or takes no more calls.
-- moves: the moves of awa.replace_holder
-- index: the indexes of awa.lock_holder, primary keys
-- bound: one job
-- params: as awa.replace_holder
CREATE OR REPLACE FUNCTION awa.replace_debounced(
    p_txid xid8, p_holder bigint, p_key bytea, p_args json, o awa.job_options) RETURNS boolean
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off AS $$
DECLARE
    holder record;
    job record;
    due_by timestamptz;
BEGIN
    PERFORM FROM awa.deferred_jobs d WHERE d.job_id = p_holder FOR UPDATE;
    SELECT * INTO holder FROM awa.lock_holder(p_holder);
    IF NOT FOUND THEN
        PERFORM awa.wait_for_lane_job(p_holder);
        RETURN false;
    END IF;
    IF NOT EXISTS (SELECT FROM awa.unique_keys k WHERE k.key = p_key AND k.job_id = p_holder)
        THEN RETURN false; END IF;
    IF holder.lane_id IS NULL THEN
        SELECT d.created_at, d.attempt, d.kind, d.concurrency_key, d.queue INTO job
          FROM awa.deferred_jobs d WHERE d.job_id = p_holder;
    ELSE
        SELECT r.created_at, r.attempt, r.kind, r.concurrency_key, r.queue INTO job
          FROM awa.jobs_at(ARRAY[holder.lane_id], ARRAY[holder.lane_seq], holder.slot) r;
    END IF;
    due_by := job.created_at + awa.debounce_time(o, 'max_seconds');
    IF job.kind <> o.kind OR job.concurrency_key <> o.concurrency_key THEN
        NULL;  -- an operator has made it the job of another task or key, so it still has to run
    ELSIF job.attempt > 0
       OR EXISTS (SELECT FROM awa.older_debounced_jobs x WHERE x.job_id = p_holder)
       -- Each call would lock the job and put it at the end of its lane, away from the workers.
       OR holder.lane_id IS NOT NULL AND due_by <= clock_timestamp()
          AND awa.is_served(job.queue, job.kind)
    THEN
        INSERT INTO awa.older_debounced_jobs VALUES (p_holder, p_key) ON CONFLICT DO NOTHING;
    ELSE
        o.run_at := least(clock_timestamp() + awa.debounce_time(o, 'seconds'), due_by);
        IF awa.replace_holder(p_txid, p_holder, p_key, p_args, o) = 'replaced' THEN
            RETURN true;
        END IF;
    END IF;
    DELETE FROM awa.unique_keys k WHERE k.key = p_key;
    RETURN false;
END $$;

-- Waits for the transaction that has locked a job in a lane, and keeps no lock.
-- index: ready_entries (job_id)
-- If that was a claim, a lock that stayed could delay the end of the attempt.
CREATE OR REPLACE FUNCTION awa.wait_for_lane_job(p_job bigint) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    PERFORM FROM awa.ready_entries r WHERE r.job_id = p_job FOR UPDATE;
    RAISE EXCEPTION 'undone' USING ERRCODE = 'AW003';
EXCEPTION WHEN SQLSTATE 'AW003' THEN
    RETURN;
END $$;

-- Returns whether workers are claiming the jobs of a queue and kind.
-- index: seq scan of runtimes, a small table; queue_meta primary key
CREATE OR REPLACE FUNCTION awa.is_served(p_queue text, p_kind text) RETURNS boolean
LANGUAGE sql STABLE
    RETURN EXISTS (SELECT FROM awa.runtimes r
                    WHERE r.state = 'alive' AND awa.would_claim(r, p_queue, p_kind))
       AND NOT EXISTS (SELECT FROM awa.queue_meta m WHERE m.queue = p_queue AND m.paused);

-- Keeps awa.older_debounced_jobs in step with jobs that change their state.
-- moves: the moves of awa.cancel_superseded
-- index: older_debounced_jobs primary key and (key)
-- bound: the given rows
-- params: as awa.follow_keys
CREATE OR REPLACE FUNCTION awa.follow_debounced(
    p_ids bigint[], p_recipes bytea[], p_queues text[], p_from text[], p_to text[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    ends constant text[] := '{completed,failed,cancelled,gone}';
    overtaken bytea[];
BEGIN
    WITH changed AS MATERIALIZED (
        SELECT u.id, awa.held_key(u.uniqueness, u.queue) AS key, u.from_state, u.to_state
          FROM unnest(p_ids, p_recipes, p_queues, p_from, p_to)
               u(id, uniqueness, queue, from_state, to_state)
         WHERE awa.is_debounced(u.uniqueness)
    ), ended AS (
        DELETE FROM awa.older_debounced_jobs x USING changed c
         WHERE x.job_id = c.id AND c.to_state = ANY (ends)
    ), waiting_again AS (
        INSERT INTO awa.older_debounced_jobs (job_id, key)
        SELECT c.id, c.key FROM changed c
         WHERE c.from_state = 'running' AND c.to_state <> ALL (ends)
        ON CONFLICT DO NOTHING
    ), marked AS (
        -- A claim waits for nobody. The transaction that has locked a row is ending its job.
        UPDATE awa.older_debounced_jobs x SET superseded_by = k.id
          FROM (SELECT y.job_id, c.id FROM changed c
                  JOIN awa.older_debounced_jobs y ON y.key = c.key AND y.job_id < c.id
                 WHERE c.to_state = 'running' FOR UPDATE OF y SKIP LOCKED) k
         WHERE x.job_id = k.job_id
        RETURNING x.key
    )
    SELECT array_agg(m.key) INTO overtaken FROM marked m;
    IF overtaken IS NOT NULL THEN PERFORM awa.cancel_superseded(overtaken); END IF;
END $$;

-- Cancels the older jobs of these keys that a newer job has superseded.
-- moves: scheduled | retryable | available (parked) -> cancelled
-- index: older_debounced_jobs (key), primary keys
-- bound: the older jobs of the keys; a locked one is left until it is promoted
-- A job in a lane runs before the newer one anyway. One that continues after a callback stays too.
CREATE OR REPLACE FUNCTION awa.cancel_superseded(p_keys bytea[]) RETURNS void
LANGUAGE plpgsql VOLATILE SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off AS $$
DECLARE
    older record;
BEGIN
    FOR older IN
        SELECT d.job_id, coalesce(x.superseded_by, k.job_id) AS newer
          FROM awa.older_debounced_jobs x
          JOIN awa.deferred_jobs d ON d.job_id = x.job_id
          LEFT JOIN awa.unique_keys k ON k.key = x.key
         WHERE x.key = ANY (p_keys) AND coalesce(x.superseded_by, k.job_id) > x.job_id
           AND d.state <> 'waiting_external' AND NOT awa.continues_work(d.metadata)
           FOR UPDATE OF d SKIP LOCKED
    LOOP
        PERFORM awa.cancel_one(older.job_id,
                               format('superseded by job %s, a later call', older.newer));
    END LOOP;
END $$;
