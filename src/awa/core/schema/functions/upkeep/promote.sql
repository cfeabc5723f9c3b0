-- Puts due jobs into their lanes and returns how many.
-- moves: scheduled | retryable -> available
-- index: deferred_jobs (run_at, job_id)
-- bound: p_limit jobs, the most overdue first; locked rows are left for the next call
CREATE OR REPLACE FUNCTION awa.promote(p_limit int, p_now timestamptz DEFAULT NULL) RETURNS int
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
    own_txid constant xid8 := pg_current_xact_id();
    due constant timestamptz := coalesce(p_now, clock_timestamp());
    ids bigint[];
    resuming bigint[];  -- snoozed for a shutdown
    stand_ins bigint[];  -- for unique follow-ups
    queues text[];
    queue_name text;
    unused text;
BEGIN
    PERFORM awa.require_read_committed();
    SELECT coalesce(array_agg(k.job_id) FILTER (WHERE NOT k.stands_in), '{}'),
           array_agg(k.job_id) FILTER (WHERE k.resumes),
           array_agg(k.job_id) FILTER (WHERE k.stands_in), array_agg(DISTINCT k.queue)
      INTO ids, resuming, stand_ins, queues
      FROM (SELECT d.job_id, d.queue,
                   (d.metadata ? '_awa_unique' AND d.attempt = 0 AND d.unique_key IS NULL
                    AND NOT awa.goes_first(d.metadata)) IS TRUE AS stands_in,
                   d.concurrency_key IS NULL AND awa.goes_first(d.metadata) AS resumes
              FROM awa.deferred_jobs d
             WHERE d.run_at <= due AND d.state IN ('scheduled', 'retryable')
             ORDER BY d.run_at, d.job_id LIMIT p_limit FOR UPDATE SKIP LOCKED) k;
    IF stand_ins IS NOT NULL THEN PERFORM awa.exchange_stand_ins(stand_ins); END IF;
    IF ids = '{}' THEN RETURN 0; END IF;
    PERFORM awa.pause_point('promote.after_locks');
    IF resuming IS NULL THEN
        unused := awa.make_ready(own_txid, ids);
    ELSE
        PERFORM awa.make_ready(own_txid, ARRAY(SELECT unnest(ids) EXCEPT SELECT unnest(resuming)));
        PERFORM awa.enter_lanes(own_txid, resuming, p_resumes => true);
    END IF;
    FOREACH queue_name IN ARRAY queues LOOP
        unused := awa.announce_jobs(queue_name);
    END LOOP;
    RETURN cardinality(ids);
END $$;

-- Puts deferred jobs, locked by the caller, at the end of their lanes. Jobs with a concurrency key
-- wait until the key has a free permit, unless they have kept one. A job whose last handler still
-- runs is postponed by a second. If it stayed due, the leader would never rest, and would seem to
-- be stuck.
-- moves: scheduled | retryable -> available
-- index: deferred_jobs primary key, then the indexes of awa.admit
-- bound: the given rows
-- params: the transaction id, taken before any position is drawn; job ids; whether the others go
--         to the turn lane (see awa.turn_lane)
CREATE OR REPLACE FUNCTION awa.make_ready(p_txid xid8, p_ids bigint[],
                                          p_ahead boolean DEFAULT false) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    delayed constant bigint[] := awa.delayed_jobs();
    parked bigint[];  -- the jobs with a concurrency key
    parked_keys text[];
    debounced bytea[];
    unused text;
BEGIN
    IF p_ids && delayed THEN
        WITH postponed AS (
            UPDATE awa.deferred_jobs d SET run_at = clock_timestamp() + interval '1 s'
             WHERE d.job_id = ANY (p_ids) AND d.job_id = ANY (delayed) AND d.state <> 'available'
            RETURNING d.job_id
        ) SELECT ARRAY(SELECT unnest(p_ids) EXCEPT SELECT p.job_id FROM postponed p) INTO p_ids;
    END IF;
    parked := ARRAY(SELECT d.job_id FROM awa.deferred_jobs d
                     WHERE d.job_id = ANY (p_ids) AND d.concurrency_key IS NOT NULL);
    IF parked = '{}' THEN
        unused := awa.enter_lanes(p_txid, p_ids, p_ahead);
        RETURN;
    END IF;
    WITH old AS MATERIALIZED (
        SELECT d.job_id, d.state, d.queue, d.unique_key, d.concurrency_key FROM awa.deferred_jobs d
         WHERE d.job_id = ANY (parked)
    ), marked_available AS (
        UPDATE awa.deferred_jobs d SET state = 'available', deferred_at = clock_timestamp(),
               first_deferred_at = coalesce(d.first_deferred_at, d.deferred_at),
               unknown_until = NULL
          FROM old o WHERE d.job_id = o.job_id AND o.state <> 'available'
    ), keys AS MATERIALIZED (
        SELECT awa.follow_keys(array_agg(o.job_id), array_agg(o.unique_key), array_agg(o.queue),
                               array_agg(o.state),
                               array_agg('available'::text))
          FROM old o WHERE o.unique_key IS NOT NULL HAVING count(*) > 0
    )
    SELECT array_agg(o.concurrency_key),
           array_agg(awa.held_key(o.unique_key, o.queue))
               FILTER (WHERE awa.is_debounced(o.unique_key)) INTO parked_keys, debounced
      FROM old o LEFT JOIN keys ON true;  -- PostgreSQL doesn't run a CTE that nothing reads
    IF cardinality(parked) < cardinality(p_ids) THEN
        PERFORM awa.enter_lanes(p_txid, ARRAY(SELECT unnest(p_ids) EXCEPT SELECT unnest(parked)),
                                p_ahead);
    END IF;
    IF debounced IS NOT NULL THEN
        PERFORM awa.cancel_superseded(debounced);
    END IF;
    PERFORM awa.keep_permits(p_txid, parked);
    PERFORM awa.admit(p_txid, parked_keys);
END $$;

-- Puts deferred jobs into their lanes, without checking concurrency keys.
-- moves: scheduled | retryable | available (parked) -> available
-- index: deferred_jobs primary key
-- bound: the given rows
-- params: as awa.make_ready; whether the jobs go to resume lanes
-- Jobs with an ordering key keep their shard. Other jobs can go to any shard.
CREATE OR REPLACE FUNCTION awa.enter_lanes(p_txid xid8, p_ids bigint[],
                                           p_ahead boolean DEFAULT false,
                                           p_resumes boolean DEFAULT false) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    WITH removed AS MATERIALIZED (
        DELETE FROM awa.deferred_jobs d WHERE d.job_id = ANY (p_ids) RETURNING d.*
    ), routed AS MATERIALIZED (
        SELECT g.*, coalesce(g.route_shard, awa.shard_for(m.enqueue_shards, NULL), 0) AS shard
          FROM removed g LEFT JOIN awa.queue_meta m ON m.queue = g.queue
    ), lanes AS MATERIALIZED (
        SELECT k.queue, k.priority, k.shard,
               CASE WHEN p_ahead THEN awa.turn_lane(k.queue, k.priority)
                    WHEN p_resumes THEN awa.open_resume_lane(k.queue, k.priority, k.shard)
                    ELSE awa.lane_for(k.queue, k.priority, k.shard) END AS lane_id
          FROM (SELECT DISTINCT g.queue, g.priority, g.shard FROM routed g ORDER BY 1, 2, 3) k
    ), keys AS MATERIALIZED (
        SELECT awa.follow_keys(array_agg(g.job_id), array_agg(g.unique_key), array_agg(g.queue),
                               array_agg(g.state),
                               array_agg('available'::text))
          FROM removed g WHERE g.unique_key IS NOT NULL HAVING count(*) > 0
    )
    INSERT INTO awa.ready_entries
           (lane_seq, job_id, txid, created_at, run_at, lane_id, slot, attempt, max_attempts,
            route_shard,
            kind, args, tags, metadata, errors, kept_columns)
    SELECT nextval('awa.job_positions'), k.job_id, p_txid, k.created_at,
           -- A child that gets its turn is due now. Updating its row first would cost a third more.
           CASE WHEN awa.awaits_turn(k.parent_step, k.run_at) THEN now() ELSE k.run_at END,
           k.lane_id,
           k.current_slot, k.attempt,
           k.max_attempts, k.route_shard, k.kind, k.args, k.tags, k.metadata, k.errors,
           k.kept_columns
      FROM (SELECT g.*, l.lane_id, r.current_slot
              FROM routed g
              JOIN lanes l ON l.queue = g.queue AND l.priority = g.priority AND l.shard = g.shard
              CROSS JOIN awa.ring r
             ORDER BY least(g.run_at, '9000-01-01Z'), g.job_id OFFSET 0) k
      LEFT JOIN keys ON true;  -- PostgreSQL doesn't run a CTE that nothing reads
END $$;
