-- The rows of all jobs, to be read by the source, slot and address of an awa.job_change.
CREATE OR REPLACE VIEW awa.job_rows AS
SELECT 'lane'::text AS source, r.slot, r.ctid AS address, r.created_at, r.kind, r.args, r.tags,
       r.metadata, r.errors, r.kept_columns FROM awa.ready_entries r
UNION ALL
SELECT 'deferred', 0::smallint, d.ctid, d.created_at, d.kind, d.args, d.tags, d.metadata, d.errors,
       d.kept_columns FROM awa.deferred_jobs d
UNION ALL
SELECT 'finished', 0::smallint, f.ctid, f.created_at, f.kind, f.args, f.tags, f.metadata, f.errors,
       f.kept_columns FROM awa.finished_jobs f;

-- Returns the metadata or the errors of a job after a change.
-- params: the old value; the value in the awa.job_change; the value that means empty
CREATE OR REPLACE FUNCTION awa.changed_json(p_old jsonb, p_new jsonb, p_empty jsonb) RETURNS jsonb
LANGUAGE sql IMMUTABLE
    RETURN CASE WHEN p_new IS NULL THEN p_old ELSE nullif(p_new, p_empty) END;

-- Writes the changes of locked jobs, and updates their keys. Every result is moved. If ended jobs
-- are to wait again, call awa.revive_jobs instead.
-- moves: available | scheduled | retryable | waiting_external | failed | cancelled -> any of them
-- index: rows by address; unique_keys and concurrency_admissions primary keys
-- bound: the given rows
CREATE OR REPLACE FUNCTION awa.apply_changes(p_changes awa.job_change[])
RETURNS SETOF awa.change_result
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
    own_txid constant xid8 := pg_current_xact_id();
    k record;
BEGIN
    PERFORM awa.require_read_committed();
    SELECT bool_or(c.target = 'lane') AS to_lanes, bool_or(c.target = 'deferred') AS to_deferred,
           bool_or(c.target = 'finished') AS to_finished,
           bool_or(c.unique_key IS NOT NULL OR c.concurrency_key IS NOT NULL) AS has_keys,
           array_agg(c.lane_id) FILTER (WHERE c.lane_id IS NOT NULL) AS lanes,
           array_agg(c.lane_seq) FILTER (WHERE c.lane_id IS NOT NULL) AS seqs,
           array_agg(c.slot) FILTER (WHERE c.lane_id IS NOT NULL) AS slots,
           min(c.state COLLATE "C") FILTER (WHERE c.lane_id IS NOT NULL) AS reason,
           array_agg(c.address) FILTER (WHERE c.source = 'deferred' AND c.target <> 'deferred')
               AS deferred,
           array_agg(c.address) FILTER (WHERE c.source = 'finished' AND c.target <> 'finished')
               AS finished
      INTO k FROM unnest(p_changes) c;
    IF k.to_lanes THEN RETURN QUERY SELECT * FROM awa.put_in_lanes(own_txid, p_changes); END IF;
    IF k.to_deferred THEN RETURN QUERY SELECT * FROM awa.put_in_deferred(p_changes); END IF;
    IF k.to_finished THEN RETURN QUERY SELECT * FROM awa.put_in_finished(p_changes); END IF;
    IF k.lanes IS NOT NULL THEN PERFORM awa.leave_lanes(k.lanes, k.seqs, k.slots, k.reason); END IF;
    IF k.deferred IS NOT NULL THEN
        DELETE FROM awa.deferred_jobs d WHERE d.ctid = ANY (k.deferred);
    END IF;
    IF k.finished IS NOT NULL THEN
        DELETE FROM awa.finished_jobs f WHERE f.ctid = ANY (k.finished);
    END IF;
    -- Last, so that a freed permit isn't passed to a job that this call has just removed.
    IF k.has_keys THEN PERFORM awa.follow_changes(own_txid, p_changes); END IF;
END $$;

-- Returns the lanes of a queue and priority, in the order of their shards.
CREATE OR REPLACE FUNCTION awa.shard_lanes(p_queue text, p_priority int) RETURNS int[]
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    shards constant int
        := coalesce((SELECT m.enqueue_shards FROM awa.queue_meta m WHERE m.queue = p_queue), 1);
BEGIN
    RETURN ARRAY(SELECT awa.lane_for(p_queue, p_priority, s) FROM generate_series(0, shards - 1) s);
END $$;

-- Appends the jobs whose target is a lane, in the order of their ids, and wakes workers.
-- params: the transaction id, taken before any position is drawn; the changes
-- Here and below, the outer join makes the insert fail if a job's row isn't at its address.
CREATE OR REPLACE FUNCTION awa.put_in_lanes(p_txid xid8, p_changes awa.job_change[])
RETURNS SETOF awa.change_result
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    now_ constant timestamptz := clock_timestamp();
    open_slot constant smallint := (SELECT g.current_slot FROM awa.ring g);
    wanted record;
BEGIN
    SELECT array_agg(k.queue) AS queues, array_agg(k.priority) AS priorities INTO wanted
      FROM (SELECT c.queue, c.priority FROM unnest(p_changes) c WHERE c.target = 'lane'
             GROUP BY 1, 2) k;
    RETURN QUERY
    WITH lanes AS MATERIALIZED (
        -- A fixed order, so that two transactions that create the same lanes can't deadlock.
        SELECT u.*, awa.shard_lanes(u.queue, u.priority) AS ids
          FROM unnest(wanted.queues, wanted.priorities) u(queue, priority) ORDER BY 1, 2
    ), placed AS MATERIALIZED (  -- because a plan that reads it twice would draw positions twice
        SELECT c.job_id, c.source, c.slot, c.address, c.attempt, c.max_attempts, c.route_shard,
               c.run_at, c.metadata, c.errors, c.before, nextval('awa.job_positions') AS lane_seq,
               coalesce(l.ids[1 + coalesce(c.route_shard, awa.shard_for(cardinality(l.ids), NULL))],
                        awa.lane_for(c.queue, c.priority, c.route_shard)) AS lane_id
          FROM unnest(p_changes) c JOIN lanes l USING (queue, priority)
         WHERE c.target = 'lane' ORDER BY c.job_id
    ), inserted AS (
        INSERT INTO awa.ready_entries
               (lane_seq, job_id, txid, ready_at, created_at, run_at, lane_id, slot, attempt,
                max_attempts, route_shard, kind, args, tags, metadata, errors, kept_columns)
        SELECT c.lane_seq, c.job_id, p_txid, now_, r.created_at, c.run_at, c.lane_id, open_slot,
               c.attempt, c.max_attempts, c.route_shard, r.kind, r.args, r.tags,
               awa.changed_json(r.metadata, c.metadata, '{}'),
               awa.changed_json(r.errors, c.errors, '[]'), r.kept_columns
          FROM placed c LEFT JOIN LATERAL (
               SELECT * FROM awa.job_rows x
                WHERE x.source = c.source AND x.slot = c.slot AND x.address = c.address
               OFFSET 0) r ON true
    )
    SELECT r.* FROM placed c,
                    awa.moved(c.job_id, c.before, c.lane_id, c.lane_seq, open_slot, c.attempt) r;
    PERFORM awa.announce_jobs(k.queue) FROM (SELECT DISTINCT unnest(wanted.queues)) k(queue);
END $$;

-- Writes the jobs whose target is awa.deferred_jobs. Those that are there already keep their rows,
-- so that large arguments aren't copied.
CREATE OR REPLACE FUNCTION awa.put_in_deferred(p_changes awa.job_change[])
RETURNS SETOF awa.change_result
LANGUAGE plpgsql VOLATILE SET enable_hashjoin = off SET enable_mergejoin = off AS $$
DECLARE
    now_ constant timestamptz := clock_timestamp();
BEGIN
    UPDATE awa.deferred_jobs d
       SET state = c.state, run_at = coalesce(c.run_at, d.created_at), queue = c.queue,
           priority = c.priority, route_shard = c.route_shard, attempt = c.attempt,
           max_attempts = c.max_attempts, callback_id = c.callback_id,
           unknown_until = c.unknown_until, deferred_at = now_, first_deferred_at = NULL,
           metadata = awa.changed_json(d.metadata, c.metadata, '{}'),
           errors = awa.changed_json(d.errors, c.errors, '[]')
      FROM unnest(p_changes) c
     WHERE c.target = 'deferred' AND c.source = 'deferred' AND d.ctid = c.address;
    INSERT INTO awa.deferred_jobs
           (job_id, created_at, run_at, deferred_at, priority, attempt, max_attempts, route_shard,
            state, queue, callback_id, unknown_until, kind, args, tags, metadata, errors,
            kept_columns)
    SELECT c.job_id, r.created_at, coalesce(c.run_at, r.created_at), now_, c.priority, c.attempt,
           c.max_attempts, c.route_shard, c.state, c.queue, c.callback_id, c.unknown_until, r.kind,
           r.args, r.tags, awa.changed_json(r.metadata, c.metadata, '{}'),
           awa.changed_json(r.errors, c.errors, '[]'), r.kept_columns
      FROM unnest(p_changes) c LEFT JOIN LATERAL (
           SELECT * FROM awa.job_rows x
            WHERE x.source = c.source AND x.slot = c.slot AND x.address = c.address
           OFFSET 0) r ON true
     WHERE c.target = 'deferred' AND c.source <> 'deferred';
    RETURN QUERY
    WITH lanes AS MATERIALIZED (  -- a result names the queue and the priority by a lane
        SELECT k.*, awa.lane_for(k.queue, k.priority) AS lane_id
          FROM (SELECT c.queue, c.priority, array_agg(c.job_id) AS ids,
                       array_agg(c.before) AS befores, array_agg(c.attempt) AS attempts
                  FROM unnest(p_changes) c WHERE c.target = 'deferred' GROUP BY 1, 2) k
         ORDER BY 1, 2
    )
    SELECT r.* FROM (SELECT unnest(l.ids), unnest(l.befores), l.lane_id, unnest(l.attempts)
                       FROM lanes l) j(id, before, lane_id, attempt),
                    awa.moved(j.id, j.before, j.lane_id, p_attempt => j.attempt) r;
END $$;

-- Writes the jobs whose target is awa.finished_jobs. Jobs that are already there stop being dead
-- letters. They get new rows, so that a concurrent deletion of old failed jobs misses them.
CREATE OR REPLACE FUNCTION awa.put_in_finished(p_changes awa.job_change[])
RETURNS SETOF awa.change_result
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    now_ constant timestamptz := clock_timestamp();
BEGIN
    WITH renewed AS (
        DELETE FROM awa.finished_jobs f
         WHERE f.ctid = ANY (ARRAY(SELECT c.address FROM unnest(p_changes) c
                                    WHERE c.target = 'finished' AND c.source = 'finished'))
        RETURNING 1
    )
    INSERT INTO awa.finished_jobs
           (job_id, created_at, run_at, attempted_at, finalized_at, priority, attempt, max_attempts,
            route_shard, state, queue, kind, args, tags, metadata, errors, kept_columns)
    SELECT c.job_id, r.created_at, c.run_at, c.attempted_at, coalesce(c.finalized_at, now_),
           c.priority, c.attempt, c.max_attempts, c.route_shard, c.state, c.queue, r.kind, r.args,
           r.tags, awa.changed_json(r.metadata, c.metadata, '{}'),
           awa.changed_json(r.errors, c.errors, '[]'), r.kept_columns
      FROM unnest(p_changes) c LEFT JOIN LATERAL (
           SELECT * FROM awa.job_rows x
            WHERE x.source = c.source AND x.slot = c.slot AND x.address = c.address
           OFFSET 0) r ON true
     WHERE c.target = 'finished' AND (SELECT count(*) FROM renewed) >= 0;  -- deletes them first
    RETURN QUERY
    SELECT r.* FROM unnest(p_changes) c, awa.moved(c.job_id, c.before, p_attempt => c.attempt) r
     WHERE c.target = 'finished';
END $$;

-- Updates the unique keys and the concurrency permits of changed jobs.
-- moves: available (parked) -> available
-- params: as awa.put_in_lanes
CREATE OR REPLACE FUNCTION awa.follow_changes(p_txid xid8, p_changes awa.job_change[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    PERFORM awa.follow_keys(array_agg(c.job_id), array_agg(c.unique_key), array_agg(v.queue),
                            array_agg(v.left_), array_agg(v.entered))
       FROM unnest(p_changes) c
      -- If the key includes the queue, the job leaves one key and enters another.
      CROSS JOIN LATERAL (VALUES (true, c.old_queue, c.old_state, c.state),
                                 (false, c.old_queue, c.old_state, 'moved'),
                                 (false, c.queue, 'moved', c.state)) v(same, queue, left_, entered)
      WHERE c.unique_key IS NOT NULL AND v.same = (awa.held_key(c.unique_key, c.old_queue)
                                                   = awa.held_key(c.unique_key, c.queue))
     HAVING count(*) > 0;
    -- A job that stays available is parked, so it gives up its permit too.
    PERFORM awa.release_places(p_txid, array_agg(c.job_id), array_agg(c.concurrency_key))
       FROM unnest(p_changes) c WHERE c.concurrency_key IS NOT NULL HAVING count(*) > 0;
    PERFORM awa.retake_permits(array_agg(c.job_id)) FROM unnest(p_changes) c
      WHERE c.concurrency_key IS NOT NULL AND c.target = 'deferred' HAVING count(*) > 0;
    -- A sequential job holds up its key outside the lanes too.
    PERFORM awa.admit(p_txid, ARRAY(SELECT c.concurrency_key FROM unnest(p_changes) c
                                     WHERE c.state = 'available' OR c.source <> 'lane'));
END $$;
