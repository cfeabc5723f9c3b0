-- A queue, priority and shard can have several lanes. `lanes.copy` says what each one is for:
--
--   copy     name           its jobs                             created by
--   0 to 15  ordinary lane  all others; see awa.lane_for         awa.make_lane
--   100      turn lane      a rule has let them through          awa.turn_lane
--   101      resume lane    a shutdown has stopped them halfway  awa.open_resume_lane
CREATE OR REPLACE FUNCTION awa.turn_copy() RETURNS int LANGUAGE sql IMMUTABLE RETURN 100;
CREATE OR REPLACE FUNCTION awa.resume_copy() RETURNS int LANGUAGE sql IMMUTABLE RETURN 101;

-- Returns the lane of (queue, priority, shard), and creates it if necessary.
-- index: lanes unique (queue, priority, enqueue_shard, copy)
-- bound: 16 copies, 50 ms each
-- A transaction that creates a lane and stays open must not block others. After 50 ms they create a
-- second lane with the same meaning. Claims go through all copies.
CREATE OR REPLACE FUNCTION awa.lane_for(p_queue text, p_priority int, p_shard int DEFAULT 0)
    RETURNS int
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    lane int;
BEGIN
    SELECT l.lane_id INTO lane FROM awa.lanes l
     WHERE l.queue = p_queue AND l.priority = p_priority AND l.enqueue_shard = p_shard
     ORDER BY l.copy LIMIT 1;
    IF NOT FOUND THEN
        lane := awa.make_lane(p_queue, p_priority, p_shard);
    END IF;
    RETURN lane;
END $$;

CREATE OR REPLACE FUNCTION awa.make_lane(p_queue text, p_priority int, p_shard int) RETURNS int
LANGUAGE plpgsql VOLATILE SET lock_timeout = '50ms' AS $$
DECLARE
    copies_max constant int := 16;
    lane int;
BEGIN
    FOR copy_no IN 0 .. copies_max - 1 LOOP
        BEGIN
            INSERT INTO awa.lanes (queue, priority, enqueue_shard, copy, effective_priority)
            VALUES (p_queue, p_priority, p_shard, copy_no, p_priority)
            ON CONFLICT DO NOTHING RETURNING lane_id INTO lane;
            IF lane IS NULL THEN
                SELECT l.lane_id INTO lane FROM awa.lanes l
                 WHERE l.queue = p_queue AND l.priority = p_priority AND l.enqueue_shard = p_shard
                 ORDER BY l.copy LIMIT 1;
            END IF;
            RETURN lane;
        EXCEPTION WHEN lock_not_available THEN
            CONTINUE;
        END;
    END LOOP;
    RAISE EXCEPTION 'no lane for queue %, priority %: % open transactions are creating it',
        p_queue, p_priority, copies_max
        USING ERRCODE = '55P03', HINT = 'Try again after they have ended.';
END $$;

-- Returns whether an ordering key is the shard and the digest of another, as an export writes them.
CREATE OR REPLACE FUNCTION awa.is_stored_route(p_ordering_key text) RETURNS boolean
LANGUAGE sql IMMUTABLE
    RETURN starts_with(p_ordering_key, '_awa_stored:')
       AND p_ordering_key ~ '^_awa_stored:[0-9]{1,4}:[0-9a-f]{64}$';

-- Returns the digest of an ordering key, which is stored with the job.
CREATE OR REPLACE FUNCTION awa.route_key(p_ordering_key text) RETURNS bytea
LANGUAGE sql STABLE
    RETURN CASE WHEN awa.is_stored_route(p_ordering_key)
                THEN decode(right(p_ordering_key, 64), 'hex')
                ELSE sha256(convert_to(p_ordering_key, 'UTF8')) END;

-- Returns the shard of a new job: by its ordering key, or any shard without one.
CREATE OR REPLACE FUNCTION awa.shard_for(p_shards int, p_ordering_key text) RETURNS int
LANGUAGE sql VOLATILE
    RETURN CASE WHEN p_shards <= 1 THEN 0
                WHEN p_ordering_key IS NULL THEN floor(random() * p_shards)::int
                WHEN awa.is_stored_route(p_ordering_key)
                THEN split_part(p_ordering_key, ':', 2)::int % p_shards
                ELSE (hashtextextended(p_ordering_key, 0) & 2147483647)::int % p_shards END;

-- Returns the lanes that have rows in the calling statement's snapshot, in ascending order.
-- index: ready_entries (lane_id, lane_seq)
-- bound: one probe for each lane that has rows, and at most one for each given lane
-- params: lanes (null: all)
-- Lanes are never deleted, because an enqueue may be about to use one. Each probe finds the next
-- lane with a row, and so passes all unused lanes before it.
CREATE OR REPLACE FUNCTION awa.used_lanes(p_lanes int[] DEFAULT NULL) RETURNS SETOF int
LANGUAGE plpgsql STABLE ROWS 10
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
    lane int;
    next_used int := -1;
BEGIN
    FOR lane IN SELECT l.lane_id FROM awa.lanes l WHERE p_lanes IS NULL
                 UNION SELECT unnest(p_lanes) ORDER BY 1 LOOP
        IF lane > next_used THEN
            SELECT r.lane_id INTO next_used FROM awa.ready_entries r WHERE r.lane_id >= lane
             ORDER BY r.lane_id, r.lane_seq LIMIT 1;
            EXIT WHEN NOT FOUND;
        END IF;
        IF lane = next_used THEN RETURN NEXT lane; END IF;
    END LOOP;
END $$;
