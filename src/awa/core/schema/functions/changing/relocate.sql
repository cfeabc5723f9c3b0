-- Gives locked waiting jobs another queue, another priority, or both.
-- moves: available -> available (in another lane), scheduled | retryable -> the same
-- index: ready_entries (lane_id, lane_seq), deferred_jobs primary key
-- bound: the given rows
-- params: the result of awa.lock_waiting in this transaction (null positions: deferred), the new
--         queue and priority (null: unchanged), and the old values if an undo puts the jobs back.
-- Returns for each job
-- - moved or noop, with its old values and its new lane and position (none if it is deferred);
-- - unique_conflict, with the holder of its key in the new queue;
-- - locked, if an open transaction holds that key;
-- - waiting_external, if it waits for a callback, which changes nothing.
-- Jobs keep their order at the end of the new lane. Tombstones cover their old positions. Jobs with
-- an ordering key stay together in one shard.
CREATE OR REPLACE FUNCTION awa.relocate(
    p_ids bigint[], p_lanes int[], p_seqs bigint[], p_slots smallint[], p_queue text,
    p_priority int, p_before jsonb DEFAULT NULL)
RETURNS TABLE (job_id bigint, outcome text, detail text, before jsonb, holder bigint,
               lane_id int, lane_seq bigint, slot smallint, attempt smallint)
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
#variable_conflict use_column
DECLARE
    own_txid constant xid8 := pg_current_xact_id();
    conflicts record;           -- jobs whose unique key is taken in the new queue
    moves awa.move_plan;        -- for each old lane, where its jobs go
    old_stamps awa.job_stamps;  -- the original queues and priorities that earlier moves recorded
    placed awa.new_places;      -- the new lane and position of each moved job
    shared_before jsonb;        -- the old values, if they are the same for all jobs
BEGIN
    PERFORM awa.require_read_committed();

    -- 1. Move the unique keys. A job whose key is taken in the new queue stays where it is.
    IF p_queue IS NOT NULL THEN
        SELECT array_agg(k.job_id) AS ids, array_agg(k.holder) AS holders INTO conflicts
          FROM awa.move_keys(p_ids, p_lanes, p_seqs, p_slots, p_queue) k;
        IF conflicts.ids IS NOT NULL THEN
            RETURN QUERY SELECT r.* FROM unnest(conflicts.ids, conflicts.holders) k(id, holder),
                                         awa.key_conflict(k.id, k.holder, p_queue) r;
            SELECT * INTO p_ids, p_lanes, p_seqs, p_slots
              FROM awa.without_jobs(p_ids, p_lanes, p_seqs, p_slots, conflicts.ids);
        END IF;
    END IF;

    -- 2. Update deferred jobs in place.
    IF cardinality(awa.outside_lanes(p_ids, p_lanes)) > 0 THEN
        RETURN QUERY SELECT * FROM awa.relocate_deferred(awa.outside_lanes(p_ids, p_lanes),
                                                         p_queue, p_priority, p_before);
        -- Held jobs that the move has freed (see awa.forget_hold) don't wait for the leader if they
        -- have an ordering key. The jobs that were behind them in the lane would overtake them.
        PERFORM awa.release_jobs(array_agg(d.job_id))
           FROM (SELECT * FROM awa.deferred_jobs
                  WHERE job_id = ANY (awa.outside_lanes(p_ids, p_lanes)) OFFSET 0) d
          WHERE d.held_by = '00000000-0000-0000-0000-000000000000' AND d.route_shard IS NOT NULL
         HAVING count(*) > 0;
    END IF;

    -- 3. Append the other jobs to their new lanes, and put tombstones on their old positions.
    moves := awa.plan_lane_moves(
        CASE WHEN p_lanes[1] = ALL (p_lanes) THEN p_lanes[1:1] ELSE p_lanes END,
        p_queue, p_priority);
    -- Read before the jobs move. If each position equals the job's id, no job was moved before.
    IF p_seqs IS DISTINCT FROM p_ids THEN
        old_stamps := awa.stamps_of(p_lanes, p_seqs, p_slots);
    END IF;
    placed := awa.relocate_ready(own_txid, p_lanes, p_seqs, p_slots, moves, p_before);
    PERFORM awa.announce_jobs(q.queue)
       FROM (SELECT DISTINCT l.queue FROM awa.lanes l WHERE l.lane_id = ANY (moves.targets)) q;

    -- 4. Return each job's old values and new position.
    IF placed.routed IS NULL  -- no job has an ordering key
       AND cardinality(moves.lanes) = 1
       AND (old_stamps.ids IS NULL
            OR (old_stamps.ids = placed.ids AND old_stamps.stamps[1] = ALL (old_stamps.stamps)))
    THEN
        -- Usually all moved jobs had the same values, and nothing has to be looked up per job.
        shared_before := awa.with_optional_values(moves.befores[1], old_stamps.stamps[1], NULL);
        RETURN QUERY
        SELECT r.* FROM (SELECT unnest(placed.ids), unnest(placed.lanes), unnest(placed.seqs))
                        n(id, lane_id, lane_seq),
                        awa.moved(n.id, shared_before, n.lane_id, n.lane_seq, placed.slot) r;
        RETURN QUERY
        SELECT r.* FROM unnest(p_ids, p_lanes) u(id, lane_id), awa.not_moved(u.id, 'noop') r
         WHERE cardinality(placed.ids) < cardinality(p_ids) AND u.lane_id <> moves.lanes[1];
    ELSE
        RETURN QUERY SELECT * FROM awa.relocated(p_ids, p_lanes, moves, old_stamps, placed);
    END IF;
END $$;

-- Returns the results for jobs in lanes: noop, or moved with their old values and new positions.
-- bound: the given rows
-- params: the jobs and their old lanes, and the results of the steps of awa.relocate
-- Joined by hashing, because the planner doesn't know the lengths of the arrays.
CREATE OR REPLACE FUNCTION awa.relocated(
    p_ids bigint[], p_lanes int[], p_moves awa.move_plan, p_stamped awa.job_stamps,
    p_placed awa.new_places)
RETURNS SETOF awa.change_result
LANGUAGE plpgsql VOLATILE SET enable_nestloop = off AS $$
BEGIN
    RETURN QUERY
    SELECT result.*
      FROM unnest(p_ids, p_lanes) job(id, lane_id)
      JOIN unnest(p_moves.lanes, p_moves.befores, p_moves.shards) old_lane(id, before, shard)
        ON old_lane.id = job.lane_id
      LEFT JOIN unnest(p_placed.ids, p_placed.lanes, p_placed.seqs) placed(id, lane_id, lane_seq)
        ON placed.id = job.id
      LEFT JOIN unnest(p_placed.routed, p_placed.shards) routed(id, shard) ON routed.id = job.id
      LEFT JOIN unnest(p_stamped.ids, p_stamped.stamps) stamped(id, stamps) ON stamped.id = job.id
     CROSS JOIN awa.moved(
           job.id,
           CASE WHEN stamped.stamps IS NULL AND (routed.shard = old_lane.shard) IS NOT FALSE
                THEN old_lane.before
                ELSE awa.with_optional_values(
                    old_lane.before, stamped.stamps,
                    nullif(old_lane.shard, coalesce(routed.shard, old_lane.shard)))
           END,
           placed.lane_id,
           placed.lane_seq,
           CASE WHEN placed.id IS NOT NULL THEN p_placed.slot END) result;
    RETURN QUERY
    SELECT result.*
      FROM unnest(p_ids, p_lanes) job(id, lane_id), awa.not_moved(job.id, 'noop') result
     WHERE job.lane_id IS NOT NULL AND job.lane_id NOT IN (SELECT unnest(p_moves.lanes));
END $$;

-- Returns the existing origin stamps of these jobs: the metadata keys _awa_original_queue and
-- _awa_original_priority.
-- index: ready_entries (lane_id, lane_seq)
-- bound: the given rows
-- params: arrays of equal length: lane, position, slot (null positions: deferred, left out)
CREATE OR REPLACE FUNCTION awa.stamps_of(p_lanes int[], p_seqs bigint[], p_slots smallint[])
RETURNS awa.job_stamps
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    stamped awa.job_stamps;
BEGIN
    WITH stamp_groups AS MATERIALIZED (  -- the object is built once for all jobs that share it
        SELECT array_agg(r.job_id) AS ids,
               jsonb_strip_nulls(jsonb_build_object('_awa_original_queue', k.queue,
                                                    '_awa_original_priority', k.priority)) AS stamps
          FROM awa.locked_rows(NULL, p_lanes, p_seqs, p_slots) r,
               LATERAL (SELECT r.metadata -> '_awa_original_queue',
                               r.metadata -> '_awa_original_priority') k(queue, priority)
         WHERE r.lane_seq <> r.job_id GROUP BY k.queue, k.priority
    )
    SELECT array_agg(s.id), array_agg(s.stamps) INTO stamped
      FROM (SELECT unnest(a.ids), a.stamps FROM stamp_groups a
             WHERE a.stamps <> '{}') s(id, stamps);
    RETURN stamped;
END $$;

-- Computes what a change of queue or priority means for each lane, instead of for each job. Creates
-- the destination's lanes.
-- index: lanes primary key
-- bound: the lanes, times the shards of the destination
-- params: the lanes of the jobs, the new queue and priority (null: unchanged)
CREATE OR REPLACE FUNCTION awa.plan_lane_moves(p_lanes int[], p_queue text, p_priority int)
RETURNS awa.move_plan
LANGUAGE sql VOLATILE AS $$
    WITH source_lanes AS MATERIALIZED (
        SELECT l.lane_id, l.queue, l.priority, l.enqueue_shard,
               coalesce(p_queue, l.queue) AS new_queue,
               coalesce(p_priority, l.priority)::smallint AS new_priority,
               coalesce((SELECT m.enqueue_shards FROM awa.queue_meta m
                          WHERE m.queue = coalesce(p_queue, l.queue)), 1)::int AS width
          FROM awa.lanes l
         WHERE l.lane_id IN (SELECT unnest(p_lanes))
           AND (coalesce(p_queue, l.queue), coalesce(p_priority, l.priority))
               <> (l.queue, l.priority)
    ), destinations AS MATERIALIZED (
        SELECT k.*, awa.lane_for(k.new_queue, k.new_priority, k.shard) AS target
          FROM (SELECT DISTINCT l.new_queue, l.new_priority, s.shard
                  FROM source_lanes l, generate_series(0, l.width - 1) s(shard)) k
    ), lane_moves AS (
        SELECT l.*, d.shard, d.target,
               (row_number() OVER (ORDER BY l.lane_id, d.shard))::int AS place
          FROM source_lanes l
          JOIN destinations d ON d.new_queue = l.new_queue AND d.new_priority = l.new_priority
    )
    -- `targets` has an element for each source lane and destination shard. The other arrays have
    -- one for each source lane, whose `widths` targets begin at the index `firsts`.
    SELECT array_agg(w.lane_id ORDER BY w.place) FILTER (WHERE w.shard = 0) AS lanes,
           array_agg(w.enqueue_shard ORDER BY w.place) FILTER (WHERE w.shard = 0) AS shards,
           array_agg(awa.changed_values(w.queue, w.priority, w.new_queue, w.new_priority)
                     ORDER BY w.place) FILTER (WHERE w.shard = 0) AS befores,
           array_agg(awa.with_origin(NULL, w.queue, w.priority, w.new_queue, w.new_priority)
                     ORDER BY w.place) FILTER (WHERE w.shard = 0) AS stamps,
           array_agg(w.width ORDER BY w.place) FILTER (WHERE w.shard = 0) AS widths,
           array_agg(w.place ORDER BY w.place) FILTER (WHERE w.shard = 0) AS firsts,
           array_agg(w.target ORDER BY w.place) AS targets
      FROM lane_moves w;
$$;

-- As awa.relocate, for deferred jobs: updates the rows that the caller has locked.
-- moves: scheduled | retryable -> the same
-- index: deferred_jobs primary key
-- bound: the given rows
-- params: job ids, queue, priority, old values (as awa.relocate)
CREATE OR REPLACE FUNCTION awa.relocate_deferred(p_ids bigint[], p_queue text, p_priority int,
                                                 p_before jsonb)
RETURNS SETOF awa.change_result
LANGUAGE sql VOLATILE SET enable_seqscan = off AS $$
    WITH locked_jobs AS MATERIALIZED (
        SELECT d.ctid AS address, d.job_id, d.queue, d.priority, d.attempt,
               d.state = 'waiting_external' AS waits, d.route_shard,
               awa.origin_stamps(d.metadata) AS stamps, coalesce(p_queue, d.queue) AS new_queue,
               coalesce(p_priority, d.priority)::smallint AS new_priority,
               CASE WHEN d.route_shard IS NOT NULL THEN
                   coalesce((p_before ->> 'shard')::int, d.route_shard)
                   % coalesce((SELECT m.enqueue_shards FROM awa.queue_meta m
                                WHERE m.queue = coalesce(p_queue, d.queue)), 1)
               END::smallint AS new_shard
          FROM awa.deferred_jobs d WHERE d.job_id = ANY (p_ids) ORDER BY d.job_id
    ), lane_moves AS MATERIALIZED (
        SELECT k.queue, k.priority, awa.lane_for(k.new_queue, k.new_priority) AS lane_id,
               awa.changed_values(k.queue, k.priority, k.new_queue, k.new_priority) AS before,
               awa.with_origin(NULL, k.queue, k.priority, k.new_queue, k.new_priority) AS stamp
          FROM (SELECT DISTINCT o.queue, o.priority, o.new_queue, o.new_priority FROM locked_jobs o
                 WHERE (o.new_queue, o.new_priority) <> (o.queue, o.priority) AND NOT o.waits) k
    ), planned_jobs AS MATERIALIZED (  -- lane_id is null if the job doesn't move
        SELECT o.*, w.lane_id, w.before, w.stamp
          FROM locked_jobs o
          LEFT JOIN lane_moves w ON w.queue = o.queue AND w.priority = o.priority AND NOT o.waits
    ), updated_jobs AS (
        UPDATE awa.deferred_jobs d
           SET queue = o.new_queue, priority = o.new_priority, route_shard = o.new_shard,
               metadata = CASE WHEN p_before IS NOT NULL
                               THEN awa.restored_metadata(d.metadata, p_before)
                               ELSE coalesce(o.stamp || d.metadata, o.stamp) END
          FROM planned_jobs o WHERE d.ctid = o.address AND o.lane_id IS NOT NULL
    )
    SELECT r.* FROM planned_jobs o, awa.moved(
           o.job_id, CASE WHEN o.stamps IS NULL AND o.route_shard IS NULL THEN o.before
                          ELSE awa.with_optional_values(o.before, o.stamps,
                                                        nullif(o.route_shard, o.new_shard)) END,
           p_lane => o.lane_id, p_attempt => o.attempt) r
     WHERE o.lane_id IS NOT NULL
    UNION ALL
    SELECT r.* FROM planned_jobs o, awa.not_moved(
           o.job_id, CASE WHEN o.waits THEN 'waiting_external' ELSE 'noop' END) r
     WHERE o.lane_id IS NULL;
$$;

-- Adds the origin stamps to a job's metadata: each once, and only for what changes.
CREATE OR REPLACE FUNCTION awa.with_origin(
    p_metadata jsonb, p_queue text, p_priority smallint, p_new_queue text,
    p_new_priority smallint) RETURNS jsonb
LANGUAGE sql STABLE
    RETURN CASE WHEN p_queue <> p_new_queue
                THEN jsonb_build_object('_awa_original_queue', p_queue) ELSE '{}' END
        || CASE WHEN p_priority <> p_new_priority
                THEN jsonb_build_object('_awa_original_priority', p_priority) ELSE '{}' END
        || coalesce(p_metadata, '{}');

-- Returns the old values of what changes, as the items of an operation store them.
CREATE OR REPLACE FUNCTION awa.changed_values(
    p_queue text, p_priority smallint, p_new_queue text, p_new_priority smallint) RETURNS jsonb
LANGUAGE sql STABLE
    RETURN jsonb_strip_nulls(jsonb_build_object(
        'queue', CASE WHEN p_queue <> p_new_queue THEN p_queue END,
        'priority', CASE WHEN p_priority <> p_new_priority THEN p_priority END));

-- Extends the old values with optional fields: existing origin stamps, and the shard of jobs
-- with an ordering key.
CREATE OR REPLACE FUNCTION awa.with_optional_values(p_before jsonb, p_stamps jsonb,
                                                    p_shard smallint)
    RETURNS jsonb
LANGUAGE sql STABLE
    RETURN p_before || jsonb_strip_nulls(jsonb_build_object('shard', p_shard, 'metadata',
        nullif(jsonb_strip_nulls(jsonb_build_object(
               '_awa_original_queue', CASE WHEN p_before ? 'queue'
                   THEN p_stamps -> '_awa_original_queue' END,
               '_awa_original_priority', CASE WHEN p_before ? 'priority'
                   THEN p_stamps -> '_awa_original_priority' END)), '{}')));

-- Returns the origin stamps in a job's metadata, or null.
CREATE OR REPLACE FUNCTION awa.origin_stamps(p_metadata jsonb) RETURNS jsonb
LANGUAGE sql IMMUTABLE
    RETURN CASE WHEN p_metadata ?| '{_awa_original_queue,_awa_original_priority}'
                THEN jsonb_strip_nulls(jsonb_build_object(
                    '_awa_original_queue', p_metadata -> '_awa_original_queue',
                    '_awa_original_priority', p_metadata -> '_awa_original_priority'))
           END;

-- Returns the metadata of a job that is put back, with the origin stamps that it had before.
CREATE OR REPLACE FUNCTION awa.restored_metadata(p_metadata jsonb, p_before jsonb) RETURNS jsonb
LANGUAGE sql IMMUTABLE
    RETURN nullif((coalesce(p_metadata, '{}') - array_remove(ARRAY[
                       CASE WHEN p_before ? 'queue' THEN '_awa_original_queue' END,
                       CASE WHEN p_before ? 'priority' THEN '_awa_original_priority' END], NULL))
                  || coalesce(p_before -> 'metadata', '{}'), '{}');
