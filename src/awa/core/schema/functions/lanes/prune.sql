-- Truncates one closed slot if everything in it has ended. Does one step per call and returns the
-- result.
-- moves: completed jobs are deleted; live rows are copied to the current slot, with lane and
--        position
-- index: ready_entries (lane_id, txid, lane_seq) under the lock
-- bound: one slot; up to p_carry_limit live rows (for a slot with more, see awa.clear_slot)
-- params: slot, retention of completed jobs in seconds, maximum of live rows to copy, the time
--         (null: now). Returns pruned, more (a step is done: call again in another transaction),
--         pinned (a reader with an old snapshot must end first), empty, current, young, live or
--         busy.
-- Two transactions, because TRUNCATE also removes rows from older snapshots: the first retires the
-- slot, so that nothing in it is live; the second truncates it when all readers' snapshots show
-- that.
CREATE OR REPLACE FUNCTION awa.prune_slot(
    p_slot int, p_keep_s float8, p_carry_limit int, p_now timestamptz DEFAULT NULL) RETURNS text
LANGUAGE plpgsql VOLATILE SET lock_timeout = '50ms'
SET plan_cache_mode = force_custom_plan AS $$
DECLARE
    now_ constant timestamptz := coalesce(p_now, clock_timestamp());
    keep_from constant timestamptz := now_ - make_interval(secs => p_keep_s);
    is_empty boolean;
BEGIN
    PERFORM awa.require_read_committed();
    -- This comes first, because reading the tables blocks other prunes until this transaction ends.
    is_empty := awa.slot_is_empty(p_slot);
    IF EXISTS (SELECT FROM awa.ring g WHERE g.current_slot = p_slot) THEN RETURN 'current'; END IF;
    IF EXISTS (SELECT FROM awa.ring_slots s WHERE s.slot = p_slot AND s.retired_txid IS NOT NULL)
        THEN
        RETURN awa.empty_slot(p_slot);
    END IF;
    IF is_empty THEN RETURN 'empty'; END IF;
    IF awa.has_closures_since(p_slot, keep_from) THEN
        IF (SELECT s.is_clear FROM awa.ring_slots s WHERE s.slot = p_slot) THEN
            RETURN 'young';
        END IF;
        RETURN CASE WHEN awa.clear_slot(p_slot, p_keep_s, p_carry_limit, now_, false)
                    THEN 'more' ELSE 'young' END;
    END IF;
    IF (SELECT count(*) FROM awa.unfinished_in(p_slot, p_carry_limit + 1)) > p_carry_limit THEN
        RETURN CASE WHEN awa.clear_slot(p_slot, p_keep_s, p_carry_limit, now_, true)
                    THEN 'more' ELSE 'live' END;
    END IF;
    PERFORM awa.pause_point('prune.before_count');
    RETURN awa.retire_slot(p_slot, keep_from, p_carry_limit);
EXCEPTION WHEN lock_not_available THEN
    RETURN 'busy';
END $$;

-- Step 1: copies live rows and retires the slot. Live rows are counted before the lock, which is
-- then held only for newer ones. Rows that were tombstoned or closed by then stay that way, so only
-- the live ones and the rows of later transactions need to be checked again.
CREATE OR REPLACE FUNCTION awa.retire_slot(p_slot int, p_keep_from timestamptz, p_carry_limit int)
    RETURNS text
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    -- The maximum number of lanes to lock at once. A server has room for a few thousand locks.
    heads_limit constant int := 500;
    count_snapshot pg_snapshot;
    live_jobs bigint;
    live bigint[] := '{}';
    live_lanes int[];
    lanes int[];
BEGIN
    count_snapshot := pg_current_snapshot();
    live_jobs := awa.live_count(p_slot);
    IF live_jobs > p_carry_limit THEN RETURN 'live'; END IF;
    IF live_jobs <> 0 THEN live := awa.live_positions(p_slot, p_carry_limit + 1); END IF;
    IF cardinality(live) > p_carry_limit THEN RETURN 'live'; END IF;
    -- Checked again, because attempts may have ended since the first check.
    IF awa.has_closures_since(p_slot, p_keep_from) THEN RETURN 'young'; END IF;
    SELECT array_agg(r.lane_seq), array_agg(r.lane_id) INTO live, live_lanes
      FROM awa.ready_entries r WHERE r.slot = p_slot AND r.lane_seq = ANY (live);
    PERFORM awa.pause_point('prune.after_count');
    -- Lock the lanes whose head is in this slot, so that no head changes while it is copied. As in
    -- a claim, lanes are locked before tables. Busy lanes have their heads in newer slots, so this
    -- doesn't wait for them.
    lanes := awa.lanes_headed_in(p_slot, heads_limit + 1);
    PERFORM awa.take_lock(awa.lane_lock(), u.lane_id, true)
       FROM unnest(lanes[:heads_limit]) u(lane_id);
    IF cardinality(lanes) > heads_limit THEN
        lanes := lanes[:heads_limit];
        IF NOT lanes <@ awa.lanes_headed_in(p_slot, NULL) THEN RETURN 'busy'; END IF;
        PERFORM awa.carry_heads(p_slot, lanes);
        RETURN 'more';
    END IF;
    PERFORM awa.close_tables(p_slot);
    IF NOT awa.lanes_headed_in(p_slot, NULL) <@ lanes THEN RETURN 'busy'; END IF;
    IF awa.has_newer_rows(p_slot, count_snapshot) THEN RETURN 'busy'; END IF;
    -- Jobs may have ended since they were counted. The retention period applies to them too.
    IF awa.has_closures_at(p_slot, live, p_keep_from) THEN RETURN 'young'; END IF;
    PERFORM awa.carry_live(p_slot, live_lanes, live);
    PERFORM awa.carry_heads(p_slot, awa.lanes_headed_in(p_slot, NULL));
    DELETE FROM awa.slot_backlogs b WHERE b.slot = p_slot;
    UPDATE awa.ring_slots s SET retired_txid = pg_current_xact_id(), seen_at = NULL,
        counted = count_snapshot, is_clear = false WHERE s.slot = p_slot;
    RETURN 'more';
END $$;

-- Step 2: truncates a retired slot when every snapshot shows what was copied.
CREATE OR REPLACE FUNCTION awa.empty_slot(p_slot int) RETURNS text
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    retired awa.ring_slots;
BEGIN
    SELECT * INTO retired FROM awa.ring_slots s WHERE s.slot = p_slot;
    IF retired.retired_txid = pg_current_xact_id_if_assigned() THEN RETURN 'more'; END IF;
    IF retired.seen_at IS NULL THEN
        PERFORM awa.keep_counted_claims(p_slot);
        UPDATE awa.ring_slots s SET seen_at = clock_timestamp()
         WHERE s.slot = p_slot AND s.retired_txid = retired.retired_txid AND s.seen_at IS NULL;
        RETURN 'more';
    END IF;
    IF awa.is_pinned(retired.retired_txid, retired.seen_at) THEN RETURN 'pinned'; END IF;
    PERFORM awa.pause_point('prune.before_truncate');
    PERFORM awa.close_tables(p_slot);
    IF awa.has_newer_rows(p_slot, retired.counted) THEN
        -- A writer that had read the old slot number may have written into the slot later, so it
        -- has to be examined again. Claims can't: they lock the slot's claims when they read the
        -- number, which prevents retirement.
        UPDATE awa.ring_slots s SET retired_txid = NULL, seen_at = NULL, counted = NULL
            WHERE s.slot = p_slot;
        RETURN 'more';
    END IF;
    PERFORM awa.advance_retention_horizon((awa.last_closure_since(p_slot, '-infinity')).closed_at);
    EXECUTE format('TRUNCATE awa.ready_entries_%1$s, awa.ready_tombstones_%1$s, '
                   'awa.lane_claims_%1$s, awa.attempt_closures_%1$s', p_slot);
    UPDATE awa.ring_slots s SET retired_txid = NULL, seen_at = NULL, counted = NULL
        WHERE s.slot = p_slot;
    RETURN 'pruned';
END $$;

-- Locks a slot against everyone until the transaction ends. The tables are locked in the order in
-- which claims use them, so that a running claim can finish.
CREATE OR REPLACE FUNCTION awa.close_tables(p_slot int) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    EXECUTE format('LOCK TABLE awa.lane_claims_%1$s, awa.ready_entries_%1$s, '
                   'awa.ready_tombstones_%1$s, awa.attempt_closures_%1$s '
                   'IN ACCESS EXCLUSIVE MODE', p_slot);
END $$;
