-- Functions that find and lock the job which a duplicate replaces, or a program cancels. They run in
-- the application's transaction, so they lock only that job's partition: see
-- docs/internals/storage.md#partition-locks.

-- As awa.lock_waiting_by_id, for one job. Returns no row if it is locked or doesn't wait.
-- index: deferred_jobs primary key; the indexes of awa.waiting_position
-- bound: one job
CREATE OR REPLACE FUNCTION awa.lock_holder(p_job bigint)
RETURNS TABLE (lane_id int, lane_seq bigint, slot smallint)
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off AS $$
BEGIN
    PERFORM awa.require_read_committed();
    PERFORM FROM awa.deferred_jobs d WHERE d.job_id = p_job FOR UPDATE SKIP LOCKED;
    IF FOUND THEN
        RETURN NEXT;
        RETURN;
    END IF;
    SELECT * INTO lane_id, lane_seq, slot FROM awa.waiting_position(p_job);
    IF lane_id IS NULL THEN RETURN; END IF;
    PERFORM awa.pause_point('holder.before_lock');
    IF NOT awa.lock_position(lane_id, lane_seq, slot) THEN RETURN; END IF;
    -- A new statement, because a claim or a move may have committed just before the lock.
    IF (awa.waiting_position(p_job)).lane_seq = lane_seq THEN RETURN NEXT; END IF;
END $$;

-- Returns where a job waits in a lane, or nulls. Keeps no lock.
-- index: ready_entries (job_id); the indexes of awa.still_waiting
-- bound: the rows of one job, of which only the newest can be live
CREATE OR REPLACE FUNCTION awa.waiting_position(
    p_job bigint, OUT lane_id int, OUT lane_seq bigint, OUT slot smallint)
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_bitmapscan = off SET enable_mergejoin = off
AS $$
BEGIN
    PERFORM awa.begin_ring_read();
    SELECT w.lanes[1], w.seqs[1], w.slots[1] INTO lane_id, lane_seq, slot
      FROM (SELECT * FROM awa.ready_entries e WHERE e.job_id = p_job
             ORDER BY e.lane_seq DESC LIMIT 1) r,
           awa.still_waiting(ARRAY[r.job_id], ARRAY[r.lane_id], ARRAY[r.lane_seq], ARRAY[r.slot],
                             ARRAY[r.txid]) w;
    RAISE EXCEPTION 'release the locks' USING ERRCODE = 'AW003';
EXCEPTION WHEN SQLSTATE 'AW003' THEN
    RETURN;
END $$;

-- Locks the row at a position without waiting, and returns whether it did.
-- index: ready_entries (lane_id, lane_seq), which the range condition and ORDER BY force
-- A generic plan would lock the partitions of all slots.
CREATE OR REPLACE FUNCTION awa.lock_position(p_lane int, p_seq bigint, p_slot smallint)
    RETURNS boolean
LANGUAGE plpgsql VOLATILE SET plan_cache_mode = force_custom_plan AS $$
BEGIN
    PERFORM FROM awa.lane_candidates r
      WHERE r.slot = p_slot AND r.lane_id = p_lane AND r.lane_seq BETWEEN p_seq AND p_seq
      ORDER BY r.lane_seq FOR UPDATE SKIP LOCKED;
    RETURN FOUND;
END $$;

-- Returns the locked job at a position, in the form of a deferred job.
-- index: as awa.lock_position
CREATE OR REPLACE FUNCTION awa.job_at(p_lane int, p_seq bigint, p_slot smallint)
    RETURNS awa.deferred_jobs
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_custom_plan SET enable_seqscan = off AS $$
DECLARE
    job awa.deferred_jobs;
BEGIN
    SELECT r.job_id, r.created_at, r.run_at, l.priority, r.attempt, r.max_attempts, r.route_shard,
           'available', l.queue, r.kind, r.args, r.tags, r.metadata, r.errors, r.kept_columns
      INTO job.job_id, job.created_at, job.run_at, job.priority, job.attempt, job.max_attempts,
           job.route_shard, job.state, job.queue, job.kind, job.args, job.tags, job.metadata,
           job.errors, job.kept_columns
      FROM awa.ready_entries r JOIN awa.lanes l ON l.lane_id = p_lane
     WHERE r.slot = p_slot AND r.lane_id = p_lane AND r.lane_seq BETWEEN p_seq AND p_seq
     ORDER BY r.lane_seq;
    RETURN job;
END $$;

-- As awa.explain_not_waiting, for one job. Keeps no lock.
CREATE OR REPLACE FUNCTION awa.explain_holder(p_job bigint, OUT reason text)
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    PERFORM awa.begin_ring_read();
    SELECT e.reason INTO reason FROM awa.explain_not_waiting(ARRAY[p_job]) e;
    RAISE EXCEPTION 'release the locks' USING ERRCODE = 'AW003';
EXCEPTION WHEN SQLSTATE 'AW003' THEN
    RETURN;
END $$;
