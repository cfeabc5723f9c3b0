-- Functions for jobs with a concurrency key, which limits how many of them are in lanes or running.
-- Each admitted job has a row in concurrency_admissions and one of the key's permits (`place` in
-- the names of functions and columns). The key's other jobs are parked in deferred_jobs as
-- available. To take a free permit, a transaction tries the permit's lock, checks again *in a new
-- statement*, and inserts the row. The transaction that ends an admitted job owns its permit and
-- passes it to the next parked job. Nobody waits for a lock, and an open transaction blocks at most
-- one permit. For keys with sequential jobs, see claiming/sequential.sql.
--
-- A workflow that has begun keeps its permit in deferred_jobs too. Whoever makes it available calls
-- awa.keep_permits in the same transaction, so it is never seen parked.

-- The jobs that wait for a permit of their concurrency key, except jobs that a rule holds.
CREATE OR REPLACE VIEW awa.parked_jobs AS
SELECT d.job_id, d.priority, d.concurrency_key, d.concurrency_limit,
       awa.is_sequential(d.concurrency_key, d.metadata) IS TRUE AS is_sequential
  FROM awa.deferred_jobs d
 WHERE d.state = 'available' AND d.held_by IS NULL;

-- Returns the first job that waits for a permit of this key, or no row. It is inlined.
-- index: deferred_jobs (concurrency_key, priority, job_id), which the ORDER BY forces
CREATE OR REPLACE FUNCTION awa.first_parked(p_key text)
RETURNS TABLE (job_id bigint, concurrency_limit smallint)
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT d.job_id, d.concurrency_limit FROM awa.parked_jobs d WHERE d.concurrency_key = p_key
     ORDER BY d.priority, d.job_id LIMIT 1;
END;

-- Returns the permits of a key that are in use, by admitted jobs or by handlers that outlive their
-- attempts (see awa.await_handlers). It is inlined. A handler without a stored permit has the first.
-- index: concurrency_admissions and stopping_handlers primary keys
CREATE OR REPLACE FUNCTION awa.used_permits(p_key text)
RETURNS TABLE (place smallint, job_id bigint, is_kept boolean)
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT a.place, a.job_id, false FROM awa.concurrency_admissions a WHERE a.key = p_key
    UNION ALL
    SELECT coalesce(h.place, 1::smallint), h.job_id, true FROM awa.awaited_handlers h
     WHERE h.key_hash = awa.hash_of_key(p_key);
END;

-- Puts parked jobs of these keys into their lanes while there are free permits, and returns how
-- many.
-- moves: available (parked) -> available
-- index: deferred_jobs (concurrency_key, priority, job_id), concurrency_admissions primary key
-- bound: 500 jobs per transaction, because each holds a lock until its end; awa.admit_waiting finds
--        the rest
-- params: the transaction id, taken before any position is drawn; keys
-- Permits that are locked are skipped. Their owner passes them on, or awa.admit_waiting finds them.
CREATE OR REPLACE FUNCTION awa.admit(p_txid xid8, p_keys text[]) RETURNS int
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
    admissions_max constant int := awa.admissions_max();
    before constant int := awa.admissions_so_far();
    key_ text;
    admitted bigint[] := '{}';
BEGIN
    FOR key_ IN SELECT DISTINCT k FROM unnest(p_keys) k WHERE k IS NOT NULL ORDER BY k LOOP
        EXIT WHEN before + cardinality(admitted) >= admissions_max;
        admitted := admitted || awa.take_places(key_,
                                                admissions_max - before - cardinality(admitted));
    END LOOP;
    IF cardinality(admitted) > 0 THEN
        PERFORM set_config('awa.admissions', (before + cardinality(admitted))::text, true);
        PERFORM awa.enter_lanes_of_keys(p_txid, admitted);
    END IF;
    RETURN cardinality(admitted);
END $$;

-- Gives a new job a permit if no other job of its key waits, and returns whether it did. Otherwise
-- the caller parks the job, and awa.admit decides.
-- index: as awa.admit
-- bound: the permits of the key
-- These are the steps of awa.take_places for a key's only parked job. Other transactions wouldn't
-- see that parked row, so it makes no difference to them that it is never written.
CREATE OR REPLACE FUNCTION awa.admit_new(p_job bigint, o awa.job_options) RETURNS boolean
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
    before constant int := awa.admissions_so_far();
    used smallint[];
    unused text;
BEGIN
    IF before >= awa.admissions_max() OR awa.is_sequential(o.concurrency_key, o.metadata) THEN
        RETURN false;
    END IF;
    SELECT ARRAY(SELECT permit.place FROM awa.used_permits(o.concurrency_key) permit) INTO used
     WHERE NOT EXISTS (SELECT FROM awa.first_parked(o.concurrency_key));
    IF NOT FOUND OR o.concurrency_limit <= cardinality(used) THEN RETURN false; END IF;
    -- After the permits, because a sequential job that frees its permit may return to the line.
    IF awa.first_in_line(o.concurrency_key) IS NOT NULL THEN RETURN false; END IF;
    IF NOT awa.take_place(o.concurrency_key, p_job, o.concurrency_limit, used) THEN
        RETURN false;
    END IF;
    unused := set_config('awa.admissions', (before + 1)::text, true);
    RETURN true;
END $$;

-- Returns whether a job waits for a permit of this key.
-- index: the index of awa.first_parked
CREATE OR REPLACE FUNCTION awa.has_parked(p_key text) RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    RETURN EXISTS (SELECT FROM awa.first_parked(p_key));
END $$;

-- Returns how many jobs this transaction has admitted.
CREATE OR REPLACE FUNCTION awa.admissions_so_far() RETURNS int LANGUAGE sql VOLATILE
    RETURN coalesce(nullif(current_setting('awa.admissions', true), '')::int, 0);

-- Returns how many jobs one transaction may admit.
CREATE OR REPLACE FUNCTION awa.admissions_max() RETURNS int LANGUAGE sql IMMUTABLE
    RETURN 500;

-- Gives the free permits of a key to the first parked jobs and returns these, locked.
-- index: as awa.admit
-- bound: p_limit jobs; the permits of the key
-- Strictly in order: if a job can't be admitted yet, later ones wait too.
CREATE OR REPLACE FUNCTION awa.take_places(p_key text, p_limit int) RETURNS bigint[]
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    used constant int := (SELECT count(*) FROM awa.used_permits(p_key));
    first_ bigint;
    free int;
    parked record;
    taken bigint[] := '{}';
BEGIN
    SELECT least(p_limit, d.concurrency_limit - used) INTO free FROM awa.first_parked(p_key) d;
    IF coalesce(free, 0) <= 0 THEN RETURN taken; END IF;
    first_ := awa.first_in_line(p_key);
    IF first_ IS NOT NULL THEN
        RETURN CASE WHEN used > 0 THEN taken WHEN awa.take_turn(p_key, first_) THEN ARRAY[first_]
                    ELSE taken END;
    END IF;
    PERFORM awa.pause_point('admit.without_line');
    SELECT array_agg(k.job_id) AS ids, array_agg(k.concurrency_limit) AS limits INTO parked
      FROM (SELECT d.job_id, d.concurrency_limit FROM awa.parked_jobs d
             WHERE d.concurrency_key = p_key AND NOT d.is_sequential
             ORDER BY d.priority, d.job_id LIMIT free FOR UPDATE SKIP LOCKED) k;
    PERFORM awa.pause_point('admit.after_parked');
    FOR n IN 1 .. coalesce(cardinality(parked.ids), 0) LOOP
        EXIT WHEN used + n > parked.limits[n]
            OR NOT awa.take_place(p_key, parked.ids[n], parked.limits[n]);
        taken := taken || parked.ids[n];
    END LOOP;
    RETURN taken;
END $$;

-- Gives a job one of the permits of its key, and returns whether one was free.
-- index: concurrency_admissions primary key
-- bound: the permits of the key
-- params: the key, the job, its limit, and the permits in use if the caller has just read them
CREATE OR REPLACE FUNCTION awa.take_place(p_key text, p_job bigint, p_places int,
                                          p_used smallint[] DEFAULT NULL) RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    IF p_used IS NULL THEN
        p_used := ARRAY(SELECT permit.place FROM awa.used_permits(p_key) permit);
    END IF;
    FOR free IN 1 .. p_places LOOP
        CONTINUE WHEN free = ANY (p_used);
        IF current_setting('awa.pause_points', true) <> '' THEN
            PERFORM awa.pause_point('admit.before_lock');
        END IF;
        CONTINUE WHEN NOT pg_try_advisory_xact_lock(awa.key_place_lock(),
                                                    hashtext(format('%s %s', free, p_key)));
        -- A new statement: the previous holder of the lock has committed and may have taken the
        -- permit.
        INSERT INTO awa.concurrency_admissions (key, place, job_id)
        SELECT p_key, free, p_job
         WHERE NOT EXISTS (SELECT FROM awa.used_permits(p_key) a WHERE a.place = free);
        IF FOUND THEN RETURN true; END IF;
    END LOOP;
    RETURN false;
END $$;

-- Returns whether a job is a workflow that has begun, and keeps its permit until it ends.
-- params: its metadata, and the number of its attempts
-- A worker marks a workflow in its first attempt, if it refuses children with the same key. A crash
-- loses the mark together with _awa_awaits, so the next attempt sets it.
CREATE OR REPLACE FUNCTION awa.keeps_key(p_metadata jsonb, p_attempt int) RETURNS boolean
LANGUAGE sql IMMUTABLE
    RETURN CASE WHEN p_metadata ? '_awa_awaits' THEN p_metadata -> '_awa_workflow' = '"keeps_key"'
                ELSE p_metadata ? '_awa_workflow' AND p_attempt > 0 END IS TRUE;

-- Returns the workflows among these locked jobs that keep their permits in deferred_jobs, and puts
-- those that are parked into their lanes. A sequential workflow keeps its turn instead.
-- moves: available (parked) -> available
-- index: deferred_jobs and concurrency_admissions primary keys
-- bound: the given rows, and the permits of the workflows' keys
-- params: the transaction id, taken before any position is drawn; job ids
CREATE OR REPLACE FUNCTION awa.keep_permits(p_txid xid8, p_ids bigint[]) RETURNS bigint[]
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    kept bigint[];
    parked bigint[];
BEGIN
    SELECT array_agg(d.job_id),
           array_agg(d.job_id) FILTER (WHERE d.state = 'available' AND d.held_by IS NULL)
      INTO kept, parked
      FROM awa.deferred_jobs d
     WHERE d.job_id = ANY (p_ids)
       AND CASE WHEN awa.keeps_key(d.metadata, d.attempt) AND NOT d.metadata ? '_awa_sequential'
           THEN EXISTS (SELECT FROM awa.concurrency_admissions a
                         WHERE a.key = d.concurrency_key AND a.job_id = d.job_id OFFSET 0) END;
    IF parked IS NOT NULL THEN PERFORM awa.enter_lanes_of_keys(p_txid, parked); END IF;
    RETURN coalesce(kept, '{}');
END $$;

-- Gives free permits to waiting workflows that have begun, and have lost theirs to a cancellation
-- that was undone, or to a change of their key. The others queue for a permit when they are woken.
-- index: deferred_jobs and concurrency_admissions primary keys
-- bound: the given rows, and as many permits as awa.admit
CREATE OR REPLACE FUNCTION awa.retake_permits(p_ids bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    workflow record;
BEGIN
    FOR workflow IN
        SELECT d.job_id, d.concurrency_key AS key, d.concurrency_limit AS places
          FROM awa.deferred_jobs d
         WHERE d.job_id = ANY (p_ids)
           AND (awa.keeps_key(d.metadata, d.attempt) AND NOT d.metadata ? '_awa_sequential'
                AND d.concurrency_key IS NOT NULL AND d.state <> 'available'
                AND NOT awa.awaits_turn(d.parent_step, d.run_at)) IS TRUE
         ORDER BY d.job_id
    LOOP
        EXIT WHEN awa.admissions_so_far() >= awa.admissions_max();
        CONTINUE WHEN (SELECT count(*) >= workflow.places
                              OR bool_or(a.job_id = workflow.job_id AND NOT a.is_kept)
                         FROM awa.used_permits(workflow.key) a)
                      OR awa.first_in_line(workflow.key) IS NOT NULL;
        IF awa.take_place(workflow.key, workflow.job_id, workflow.places) THEN
            PERFORM set_config('awa.admissions', (awa.admissions_so_far() + 1)::text, true);
        END IF;
    END LOOP;
END $$;

-- Gives up the permits of jobs that end or leave their lanes. Workflows keep theirs: see
-- awa.keep_permits.
-- moves: available (parked) -> available
-- index: as awa.admit
-- bound: the given rows
-- params: the transaction id, taken before any position is drawn; jobs whose new rows this
--         transaction has written, and the keys that they had
CREATE OR REPLACE FUNCTION awa.release_places(p_txid xid8, p_ids bigint[], p_keys text[])
    RETURNS void
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off
SET enable_hashjoin = off SET enable_mergejoin = off AS $$
DECLARE
    kept constant bigint[] := awa.keep_permits(p_txid, p_ids);
    unused text;
BEGIN
    unused := awa.keep_turns(p_ids);
    IF kept <> '{}' THEN
        SELECT array_agg(job.id), array_agg(job.key) INTO p_ids, p_keys
          FROM unnest(p_ids, p_keys) job(id, key) WHERE job.id <> ALL (kept);
    END IF;
    unused := awa.pass_places(p_txid, p_ids, p_keys);
END $$;

-- Passes the permits of these jobs to the next parked jobs, and frees the others.
-- moves: available (parked) -> available
-- index: as awa.admit
-- bound: the given rows
-- params: as awa.release_places, whose planner settings the caller needs too
-- The row stays if there is a next job, so a passed permit never looks free. No lock is needed
-- besides the job's own.
CREATE OR REPLACE FUNCTION awa.pass_places(p_txid xid8, p_ids bigint[], p_keys text[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    leaving record;
    next_ids bigint[];
    admitted bigint[] := '{}';
    again text[] := '{}';  -- a parked job may be able to use a different permit
BEGIN
    DELETE FROM awa.concurrency_admissions freed WHERE freed.ctid = ANY (ARRAY(
        SELECT permit.ctid FROM (SELECT unnest(p_ids) AS id, unnest(p_keys) AS key) job
         CROSS JOIN LATERAL (SELECT a.ctid FROM awa.concurrency_admissions a
                              WHERE a.key = job.key AND a.job_id = job.id
                                AND NOT EXISTS (SELECT FROM awa.first_parked(job.key) OFFSET 0)
                             OFFSET 0) permit));
    IF NOT FOUND OR cardinality(p_ids) > 1 THEN
        FOR leaving IN
            SELECT a.key, array_agg(a.place ORDER BY a.place) AS places
              FROM (SELECT DISTINCT u.id, u.key FROM unnest(p_ids, p_keys) u(id, key)) u
              JOIN awa.concurrency_admissions a ON a.key = u.key AND a.job_id = u.id
             GROUP BY a.key ORDER BY a.key
        LOOP
            next_ids := awa.next_parked(leaving.key, leaving.places);
            UPDATE awa.concurrency_admissions a SET job_id = u.id
              FROM unnest(leaving.places, next_ids) u(place, id)
             WHERE a.key = leaving.key AND a.place = u.place AND u.id IS NOT NULL;
            admitted := admitted || next_ids;
            CONTINUE WHEN cardinality(next_ids) = cardinality(leaving.places);
            DELETE FROM awa.concurrency_admissions a
             WHERE a.key = leaving.key
               AND a.place = ANY (leaving.places[cardinality(next_ids) + 1:]);
            -- Written this way to use the key's index. Equivalent queries read the parked jobs of
            -- all keys.
            IF EXISTS (SELECT FROM (SELECT d.job_id FROM awa.parked_jobs d
                                     WHERE d.concurrency_key = leaving.key
                                     ORDER BY d.priority, d.job_id
                                     LIMIT cardinality(next_ids) + 1) k
                        WHERE k.job_id <> ALL (next_ids)) THEN
                again := again || leaving.key;
            END IF;
        END LOOP;
        IF admitted <> '{}' THEN PERFORM awa.enter_lanes_of_keys(p_txid, admitted); END IF;
        IF again <> '{}' THEN PERFORM awa.admit(p_txid, again); END IF;
    END IF;
    IF current_setting('awa.pause_points', true) <> '' THEN
        PERFORM awa.pause_point('release.before_end');
    END IF;
END $$;

-- Returns the parked jobs of a key that may have these permits, in order and locked.
-- index: deferred_jobs (concurrency_key, priority, job_id), concurrency_admissions primary key
-- bound: the permits
CREATE OR REPLACE FUNCTION awa.next_parked(p_key text, p_places smallint[]) RETURNS bigint[]
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    -- The permits of other jobs. The passed permits are counted one by one.
    used int;
    kept smallint[];  -- by handlers, so they can't be passed
    parked record;
    first_ constant bigint := awa.first_in_line(p_key);
    next_ids bigint[] := '{}';
BEGIN
    SELECT count(*) - cardinality(p_places), array_agg(a.place) FILTER (WHERE a.is_kept)
      INTO used, kept FROM awa.used_permits(p_key) a;
    IF first_ IS NOT NULL THEN
        RETURN CASE WHEN used > 0 OR p_places[1] > 1 THEN next_ids
                    WHEN awa.lock_parked(p_key, first_) THEN ARRAY[first_] ELSE next_ids END;
    END IF;
    SELECT array_agg(k.job_id) AS ids, array_agg(k.concurrency_limit) AS limits INTO parked
      FROM (SELECT d.job_id, d.concurrency_limit FROM awa.parked_jobs d
             WHERE d.concurrency_key = p_key AND NOT d.is_sequential
             ORDER BY d.priority, d.job_id LIMIT cardinality(p_places) FOR UPDATE SKIP LOCKED) k;
    PERFORM awa.pause_point('release.after_parked');
    FOR n IN 1 .. coalesce(cardinality(parked.ids), 0) LOOP
        EXIT WHEN used + n > parked.limits[n] OR p_places[n] > parked.limits[n];
        EXIT WHEN p_places[n] = ANY (kept);
        next_ids := next_ids || parked.ids[n];
    END LOOP;
    RETURN next_ids;
END $$;

-- Puts admitted jobs, locked by the caller, into their lanes, and wakes workers.
CREATE OR REPLACE FUNCTION awa.enter_lanes_of_keys(p_txid xid8, p_ids bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    queues constant text[] := ARRAY(SELECT DISTINCT d.queue FROM awa.deferred_jobs d
                                     WHERE d.job_id = ANY (p_ids));
BEGIN
    PERFORM awa.enter_lanes(p_txid, p_ids);
    PERFORM awa.announce_jobs(q) FROM unnest(queues) q;
END $$;

-- Returns the first keys after this one (null: from the start) for which jobs wait. It is inlined.
-- index: deferred_jobs (concurrency_key, priority, job_id)
-- bound: one probe for each key
CREATE OR REPLACE FUNCTION awa.parked_keys(p_after text, p_limit int) RETURNS TABLE (key text)
LANGUAGE sql STABLE BEGIN ATOMIC
    WITH RECURSIVE parked(key, n) AS (
        SELECT min(d.concurrency_key), 1 FROM awa.parked_jobs d
         WHERE d.concurrency_key > coalesce(p_after, '')
        UNION ALL
        SELECT (SELECT min(d.concurrency_key) FROM awa.parked_jobs d
                 WHERE d.concurrency_key > p.key), p.n + 1
          FROM parked p WHERE p.key IS NOT NULL AND p.n < p_limit
    )
    SELECT p.key FROM parked p WHERE p.key IS NOT NULL;
END;

-- Finds keys with parked jobs and free permits, and admits those jobs. This catches permits that
-- were locked when they were wanted, or freed when no job was parked.
-- moves: available (parked) -> available
-- index: as awa.admit
-- bound: p_keys_max keys, 500 jobs
-- params: the key to continue after (null: start), and the number of keys. Returns how many jobs
--         were admitted, the last key, and whether there are more.
CREATE OR REPLACE FUNCTION awa.admit_waiting(p_after text, p_keys_max int, OUT admitted int,
                                             OUT last_key text, OUT more boolean)
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off AS $$
DECLARE
    own_txid constant xid8 := pg_current_xact_id();
    keys text[];
BEGIN
    PERFORM awa.require_read_committed();
    SELECT array_agg(p.key ORDER BY p.key) FILTER (WHERE f.concurrency_limit > (
               SELECT count(*) FROM awa.concurrency_admissions a WHERE a.key = p.key)),
           CASE WHEN count(p.key) >= p_keys_max THEN max(p.key) END
      INTO keys, last_key
      FROM awa.parked_keys(p_after, p_keys_max) p
     CROSS JOIN awa.first_parked(p.key) f;
    admitted := CASE WHEN keys IS NULL THEN 0 ELSE awa.admit(own_txid, keys) END;
    more := last_key IS NOT NULL;
    IF admitted >= awa.admissions_max() THEN last_key := p_after; more := true; END IF;
END $$;
