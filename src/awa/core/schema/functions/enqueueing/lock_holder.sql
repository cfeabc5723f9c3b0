-- Functions that find and lock the job which a duplicate replaces or joins, or a program cancels.
-- They run in the application's transaction, so they lock only that job's partition: see
-- docs/internals/storage.md#partition-locks.

-- As awa.lock_waiting_by_id. Leaves out the jobs that are locked or don't wait.
-- index: deferred_jobs primary key; the indexes of awa.holder_positions
-- bound: the given jobs
CREATE OR REPLACE FUNCTION awa.lock_holders(p_jobs bigint[])
RETURNS TABLE (job_id bigint, lane_id int, lane_seq bigint, slot smallint)
LANGUAGE plpgsql VOLATILE SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
    deferred int;
    places record;
    locked bigint[];  -- positions
BEGIN
    PERFORM awa.require_read_committed();
    RETURN QUERY SELECT d.job_id, NULL::int, NULL::bigint, NULL::smallint FROM awa.deferred_jobs d
                  WHERE d.job_id = ANY (p_jobs) FOR UPDATE SKIP LOCKED;
    GET DIAGNOSTICS deferred = ROW_COUNT;
    IF deferred = cardinality(p_jobs) THEN RETURN; END IF;
    places := awa.holder_positions(p_jobs);
    IF (places.seqs <> '{}') IS NOT TRUE THEN RETURN; END IF;
    PERFORM awa.pause_point('holder.before_lock');
    locked := ARRAY(SELECT unnest(awa.lock_positions(array_agg(u.lane), array_agg(u.seq), u.slot))
                      FROM unnest(places.lanes, places.seqs, places.slots) u(lane, seq, slot)
                     GROUP BY u.slot);
    IF locked = '{}' THEN RETURN; END IF;
    -- Again, because a claim or a move may have committed just before the locks.
    places := awa.holder_positions(p_jobs);
    RETURN QUERY
    SELECT * FROM unnest(places.ids, places.lanes, places.seqs, places.slots) u(id, lane, seq, slot)
     WHERE (u.seq IN (SELECT unnest(locked))) IS TRUE;
END $$;

-- As awa.lock_holders, for one job.
CREATE OR REPLACE FUNCTION awa.lock_holder(p_job bigint)
RETURNS TABLE (lane_id int, lane_seq bigint, slot smallint)
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    RETURN QUERY SELECT h.lane_id, h.lane_seq, h.slot FROM awa.lock_holders(ARRAY[p_job]) h;
END $$;

-- Returns the jobs that wait in a lane, and their positions. Keeps no lock.
-- index: ready_entries (job_id); the indexes of awa.still_waiting
-- bound: the rows of the given jobs; only the newest row of a job can be live
CREATE OR REPLACE FUNCTION awa.holder_positions(
    p_jobs bigint[], OUT ids bigint[], OUT lanes int[], OUT seqs bigint[], OUT slots smallint[])
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_bitmapscan = off SET enable_mergejoin = off
AS $$
BEGIN
    PERFORM awa.begin_ring_read();
    SELECT waiting.* INTO ids, lanes, seqs, slots
      FROM (SELECT array_agg(r.job_id), array_agg(r.lane_id), array_agg(r.lane_seq),
                   array_agg(r.slot), array_agg(r.txid)
              FROM unnest(p_jobs) given(id)
             CROSS JOIN LATERAL (SELECT * FROM awa.ready_entries e WHERE e.job_id = given.id
                                  ORDER BY e.lane_seq DESC LIMIT 1) r
           ) newest(job_ids, lane_ids, lane_seqs, ring_slots, txids),
           awa.still_waiting(newest.job_ids, newest.lane_ids, newest.lane_seqs, newest.ring_slots,
                             newest.txids) waiting;
    RAISE EXCEPTION 'release the locks' USING ERRCODE = 'AW003';
EXCEPTION WHEN SQLSTATE 'AW003' THEN
    RETURN;
END $$;

-- Locks the rows at these positions of one slot, without waiting. Returns the positions that it has
-- locked.
-- index: ready_entries (lane_id, lane_seq), which the range condition and ORDER BY force
-- A generic plan would lock the partitions of all slots.
CREATE OR REPLACE FUNCTION awa.lock_positions(p_lanes int[], p_seqs bigint[], p_slot smallint)
    RETURNS bigint[]
LANGUAGE plpgsql VOLATILE SET plan_cache_mode = force_custom_plan AS $$
BEGIN
    RETURN ARRAY(SELECT locked.lane_seq FROM unnest(p_lanes, p_seqs) u(lane, seq)
                  CROSS JOIN LATERAL (
                        SELECT r.lane_seq FROM awa.lane_candidates r
                         WHERE r.slot = p_slot AND r.lane_id = u.lane
                           AND r.lane_seq BETWEEN u.seq AND u.seq
                         ORDER BY r.lane_seq FOR UPDATE SKIP LOCKED) locked);
END $$;

-- Returns the locked jobs at these positions of one slot, in the form of deferred jobs.
-- index: as awa.lock_positions
CREATE OR REPLACE FUNCTION awa.jobs_at(p_lanes int[], p_seqs bigint[], p_slot smallint)
    RETURNS SETOF awa.deferred_jobs
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_custom_plan SET enable_seqscan = off AS $$
DECLARE
    job awa.deferred_jobs;
BEGIN
    FOR job.job_id, job.created_at, job.run_at, job.priority, job.attempt, job.max_attempts,
        job.route_shard, job.state, job.queue, job.kind, job.args, job.tags, job.metadata,
        job.errors, job.kept_columns IN
        SELECT r.job_id, r.created_at, r.run_at, l.priority, r.attempt, r.max_attempts,
               r.route_shard, 'available', l.queue, r.kind, r.args, r.tags, r.metadata, r.errors,
               r.kept_columns
          FROM unnest(p_lanes, p_seqs) u(lane, seq) JOIN awa.lanes l ON l.lane_id = u.lane
         CROSS JOIN LATERAL (SELECT * FROM awa.ready_entries e
                              WHERE e.slot = p_slot AND e.lane_id = u.lane
                                AND e.lane_seq BETWEEN u.seq AND u.seq
                              ORDER BY e.lane_seq OFFSET 0) r
    LOOP
        RETURN NEXT job;
    END LOOP;
END $$;

-- Returns the rows of jobs that awa.lock_holders has locked, in the form of deferred jobs.
-- index: deferred_jobs primary key; the indexes of awa.jobs_at
-- params: the columns of awa.lock_holders
CREATE OR REPLACE FUNCTION awa.holder_rows(
    p_jobs bigint[], p_lanes int[], p_seqs bigint[], p_slots smallint[])
RETURNS SETOF awa.deferred_jobs
LANGUAGE plpgsql VOLATILE SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
BEGIN
    RETURN QUERY
    SELECT d.* FROM awa.deferred_jobs d WHERE d.job_id = ANY (p_jobs)
    UNION ALL
    SELECT job.*
      FROM (SELECT u.slot, array_agg(u.lane) AS lanes, array_agg(u.seq) AS seqs
              FROM unnest(p_lanes, p_seqs, p_slots) u(lane, seq, slot)
             WHERE u.lane IS NOT NULL GROUP BY u.slot) place,
           awa.jobs_at(place.lanes, place.seqs, place.slot) job;
END $$;

-- As awa.explain_not_waiting, but returns arrays. Keeps no lock.
CREATE OR REPLACE FUNCTION awa.explain_holders(p_jobs bigint[], OUT ids bigint[],
                                               OUT reasons text[])
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    PERFORM awa.begin_ring_read();
    SELECT array_agg(e.job_id), array_agg(e.reason) INTO ids, reasons
      FROM awa.explain_not_waiting(p_jobs) e;
    RAISE EXCEPTION 'release the locks' USING ERRCODE = 'AW003';
EXCEPTION WHEN SQLSTATE 'AW003' THEN
    RETURN;
END $$;

-- As awa.explain_holders, for one job.
CREATE OR REPLACE FUNCTION awa.explain_holder(p_job bigint, OUT reason text)
LANGUAGE sql VOLATILE RETURN (awa.explain_holders(ARRAY[p_job])).reasons[1];

-- Keeps the jobs that stand for ignored calls from starting until this transaction ends, so that
-- they see its changes. Returns false if one has lost its key, which the caller must then take.
-- index: deferred_jobs and unique_keys primary keys; the indexes of the functions that it calls
-- bound: the given jobs, 25 times; it tries again while a claim or a change has locked a job
-- params: the holders and their keys
-- The locks are shared, and nothing here waits for one. So the transactions of an application
-- neither wait for each other nor deadlock.
CREATE OR REPLACE FUNCTION awa.keep_waiting(p_jobs bigint[], p_keys bytea[]) RETURNS boolean
LANGUAGE plpgsql VOLATILE STRICT
SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off AS $$
DECLARE
    rest bigint[] := p_jobs;
    places record;
    locked bigint[];  -- positions
BEGIN
    FOR round IN 1 .. 25 LOOP
        rest := ARRAY(SELECT unnest(rest) EXCEPT
                      SELECT k.job_id FROM (SELECT d.job_id FROM awa.deferred_jobs d
                                             WHERE d.job_id = ANY (rest) AND awa.can_be_kept(d)
                                               FOR KEY SHARE SKIP LOCKED) k);
        EXIT WHEN rest = '{}';
        places := awa.places_to_keep(rest);
        IF places.seqs <> '{}' THEN
            PERFORM awa.pause_point('ignored.before_lock');
            locked := ARRAY(
                SELECT unnest(awa.share_positions(array_agg(u.lane), array_agg(u.seq), u.slot))
                  FROM unnest(places.lanes, places.seqs, places.slots) u(lane, seq, slot)
                 GROUP BY u.slot);
            -- Again, because a claim or a move may have committed just before the locks.
            places := awa.places_to_keep(rest);
        END IF;
        EXIT WHEN NOT places.has_deferred
              AND NOT EXISTS (SELECT unnest(places.seqs) EXCEPT SELECT unnest(locked));
        PERFORM pg_sleep(0.01);
    END LOOP;
    RETURN awa.hold_keys(p_jobs, p_keys);
END $$;

-- Returns whether each of these jobs still holds its key.
-- index: unique_keys primary key
CREATE OR REPLACE FUNCTION awa.hold_keys(p_jobs bigint[], p_keys bytea[]) RETURNS boolean
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off AS $$
BEGIN
    RETURN NOT EXISTS (SELECT FROM unnest(p_jobs, p_keys) u(job_id, key)
                        WHERE u.job_id IS DISTINCT FROM (SELECT k.job_id FROM awa.unique_keys k
                                                          WHERE k.key = u.key));
END $$;

-- Returns whether a job has been due for so long that, once it has been passed over, further calls
-- don't keep it waiting. Otherwise, overlapping transactions would never let it start.
CREATE OR REPLACE FUNCTION awa.is_overdue(p_run_at timestamptz, p_created_at timestamptz)
RETURNS boolean
LANGUAGE sql VOLATILE
    RETURN greatest(p_run_at, p_created_at) < clock_timestamp() - interval '5 s';

-- Returns whether an ignored call keeps this deferred job waiting.
-- index: concurrency_admissions primary key
CREATE OR REPLACE FUNCTION awa.can_be_kept(d awa.deferred_jobs) RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    IF d.state = 'waiting_external' THEN RETURN false; END IF;
    IF NOT awa.is_overdue(d.run_at, d.created_at) THEN RETURN true; END IF;
    -- A job that waits for a rule, or behind an older job of its key, hasn't been passed over.
    RETURN d.state = 'available' AND (d.concurrency_key IS NULL OR EXISTS (
        SELECT FROM awa.concurrency_admissions a
         WHERE a.key = d.concurrency_key AND a.job_id < d.job_id));
END $$;

-- Returns the positions of the jobs in lanes that an ignored call keeps waiting, and whether it has
-- to keep a deferred job. Keeps no lock.
-- index: deferred_jobs primary key, ready_entries (job_id); the indexes of awa.still_waiting
-- bound: the given jobs
CREATE OR REPLACE FUNCTION awa.places_to_keep(
    p_jobs bigint[], OUT lanes int[], OUT seqs bigint[], OUT slots smallint[],
    OUT has_deferred boolean)
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_bitmapscan = off AS $$
BEGIN
    PERFORM awa.begin_ring_read();
    SELECT waiting.lanes, waiting.seqs, waiting.slots,
           EXISTS (SELECT FROM awa.deferred_jobs d
                    WHERE d.job_id = ANY (p_jobs) AND awa.can_be_kept(d))
      INTO lanes, seqs, slots, has_deferred
      FROM (SELECT array_agg(r.job_id), array_agg(r.lane_id), array_agg(r.lane_seq),
                   array_agg(r.slot), array_agg(r.txid)
              FROM unnest(p_jobs) given(id)
             CROSS JOIN LATERAL (SELECT e.*, e.xmax <> '0' AS was_locked FROM awa.ready_entries e
                                  WHERE e.job_id = given.id ORDER BY e.lane_seq DESC LIMIT 1) r
             -- Passed over: it has been locked before, and workers would take it next.
             WHERE NOT (r.was_locked AND awa.is_overdue(r.run_at, r.created_at) AND (
                   SELECT awa.is_served(h.queue, r.kind) AND NOT EXISTS (
                              SELECT FROM awa.lane_candidates c WHERE c.lane_id = r.lane_id
                                 AND c.lane_seq >= h.first_waiting AND c.lane_seq < r.lane_seq)
                     FROM awa.lane_heads h WHERE h.lane_id = r.lane_id))
           ) newest(ids, lane_ids, lane_seqs, ring_slots, txids),
           awa.still_waiting(newest.ids, newest.lane_ids, newest.lane_seqs, newest.ring_slots,
                             newest.txids) waiting;
    RAISE EXCEPTION 'release the locks' USING ERRCODE = 'AW003';
EXCEPTION WHEN SQLSTATE 'AW003' THEN
    RETURN;
END $$;

-- Takes a shared lock on the rows at these positions of one slot, without waiting. Returns the
-- positions that it has locked.
-- index: as awa.lock_positions
CREATE OR REPLACE FUNCTION awa.share_positions(p_lanes int[], p_seqs bigint[], p_slot smallint)
    RETURNS bigint[]
LANGUAGE plpgsql VOLATILE SET plan_cache_mode = force_custom_plan AS $$
BEGIN
    RETURN ARRAY(SELECT locked.lane_seq FROM unnest(p_lanes, p_seqs) u(lane, seq)
                  CROSS JOIN LATERAL (
                        SELECT r.lane_seq FROM awa.lane_candidates r
                         WHERE r.slot = p_slot AND r.lane_id = u.lane
                           AND r.lane_seq BETWEEN u.seq AND u.seq
                         ORDER BY r.lane_seq FOR KEY SHARE SKIP LOCKED) locked);
END $$;
