-- Moves lane cursors and pending positions past jobs that were moved away or cancelled, in queues
-- without claims (paused, or without workers). Otherwise every reader would walk over them again.
-- Returns how many lanes changed.
-- index: the indexes of awa.lane_heads; ready_entries (lane_id, lane_seq), ready_tombstones
--        (lane_id, first_seq)
-- bound: a probe for each used lane; one call of awa.advance_cursor for p_lanes_max lanes, or for a
--        quarter of the used ones, up to 1,000 lanes and 0.2 s
-- Each call probes all lanes, so the number of calls for one change must not grow with them.
CREATE OR REPLACE FUNCTION awa.advance_cursors(p_lanes_max int) RETURNS int
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off
SET enable_hashjoin = off SET enable_mergejoin = off AS $$
DECLARE
    lanes_max constant int := 1000;  -- each keeps a lock until the commit
    duration_max constant interval := '0.2 s';
    used int[];
    lanes int[];
    until timestamptz;
    lane int;
    moved int := 0;
BEGIN
    PERFORM awa.require_read_committed();
    PERFORM awa.begin_ring_read();
    used := ARRAY(SELECT awa.used_lanes());
    lanes := ARRAY(
        SELECT DISTINCT h.lane_id FROM awa.lane_heads h
         CROSS JOIN LATERAL (VALUES (h.cursor), (lower(h.owed))) front(seq)
         CROSS JOIN LATERAL (SELECT r.lane_seq FROM awa.ready_entries r
                              WHERE r.lane_id = h.lane_id AND r.lane_seq >= front.seq
                              ORDER BY r.lane_seq LIMIT 1) e
         CROSS JOIN LATERAL (SELECT t.last_seq FROM awa.ready_tombstones t
                              WHERE t.lane_id = h.lane_id AND t.first_seq <= e.lane_seq
                              ORDER BY t.first_seq DESC LIMIT 1) d
         WHERE h.lane_id = ANY (used)
           AND h.last_dead >= front.seq AND d.last_seq >= e.lane_seq
         LIMIT greatest(p_lanes_max, least(cardinality(used) / 4, lanes_max)));
    until := clock_timestamp() + duration_max;
    FOREACH lane IN ARRAY lanes LOOP
        moved := moved + awa.advance_cursor(lane)::int;
        EXIT WHEN moved >= p_lanes_max AND clock_timestamp() > until;
    END LOOP;
    RETURN moved;
END $$;

-- Moves the cursor of one lane, and returns whether it moved. As in a claim, it takes the lane's
-- lock, then reads head and snapshot in a new statement. Late rows become pending in the new head.
-- index: as above, and ready_entries (lane_id, txid, lane_seq)
-- bound: 10 steps, each past one large tombstone or 1,000 rows; lanes that are being claimed are
--        skipped
-- Skipped rows have a committed tombstone, which is final. A row in between that isn't visible yet
-- will be recognized as late.
CREATE OR REPLACE FUNCTION awa.advance_cursor(p_lane int) RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    head record;
    cursor_ bigint;
    pending int8multirange;
BEGIN
    IF NOT awa.take_lock(awa.lane_lock(), p_lane) THEN RETURN false; END IF;
    PERFORM awa.pause_point('advance.before_snapshot');
    SELECT coalesce(h.claim_no, 0) AS claim_no, coalesce(h.cursor, 0) AS cursor, h.seen,
           coalesce(h.owed, '{}') AS owed,
           coalesce(h.total, 0) AS total,
           g.trusted_from, g.last_txid, g.current_slot, pg_current_snapshot() AS snap
      INTO head
      FROM awa.ring g
      LEFT JOIN LATERAL (SELECT c.claim_no, c.cursor, c.seen, c.owed, c.total FROM awa.lane_claims c
                          WHERE c.lane_id = p_lane ORDER BY c.claim_no DESC LIMIT 1) h ON true;
    PERFORM awa.pause_point('advance.after_snapshot');
    -- After a restore into another cluster, transaction ids mean nothing; see awa.claim_lane.
    IF pg_snapshot_xmax(head.snap) < head.last_txid THEN RETURN false; END IF;
    pending := head.owed;
    pending := awa.behind_tombstones(p_lane, pending);
    IF head.seen IS NOT NULL THEN
        pending := pending + awa.late_positions(p_lane, head.cursor, head.seen, head.snap,
                                                head.trusted_from);
    END IF;
    cursor_ := awa.end_of_tombstones(p_lane, head.cursor);
    PERFORM awa.pause_point('advance.after_walk');
    IF cursor_ = head.cursor AND head.owed <@ pending THEN RETURN false; END IF;
    INSERT INTO awa.lane_claims (claim_no, cursor, claimed_at, total, lane_id, jobs, slot, seqs,
                                 seen, owed)
    VALUES (head.claim_no + 1, cursor_, clock_timestamp(), head.total, p_lane, 0, head.current_slot,
            '{}', head.snap, pending);
    RETURN true;
END $$;

-- Returns the position after the tombstoned rows that follow a cursor.
-- index: ready_entries (lane_id, lane_seq); ready_tombstones (lane_id, first_seq)
-- bound: 10 steps of 1,000 rows
CREATE OR REPLACE FUNCTION awa.end_of_tombstones(p_lane int, p_cursor bigint) RETURNS bigint
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    steps_max constant int := 10;
    rows_max constant int := 1000;
    cursor_ bigint := p_cursor;
    next_seq bigint;
    last_seq bigint;
    dead_to bigint;
    dead int8multirange;
    live bigint;
BEGIN
    FOR step IN 1 .. steps_max LOOP
        SELECT min(k.lane_seq), max(k.lane_seq) INTO next_seq, last_seq
          FROM (SELECT r.lane_seq FROM awa.ready_entries r
                 WHERE r.lane_id = p_lane AND r.lane_seq >= cursor_ ORDER BY r.lane_seq
                 LIMIT CASE WHEN step = 1 THEN 1 ELSE rows_max END) k;
        EXIT WHEN next_seq IS NULL;
        SELECT t.last_seq INTO dead_to FROM awa.ready_tombstones t
         WHERE t.lane_id = p_lane AND t.first_seq <= next_seq ORDER BY t.first_seq DESC LIMIT 1;
        EXIT WHEN dead_to IS NULL OR dead_to < next_seq;
        IF dead_to < last_seq THEN
            dead := awa.tombstones_within(p_lane,
                                          int8multirange(int8range(next_seq, last_seq + 1)));
            SELECT min(r.lane_seq) INTO live FROM awa.ready_entries r
             WHERE r.lane_id = p_lane AND r.lane_seq >= next_seq AND r.lane_seq <= last_seq
               AND NOT r.lane_seq <@ dead;
            dead_to := coalesce(live - 1, last_seq);
        END IF;
        cursor_ := dead_to + 1;
        EXIT WHEN live IS NOT NULL;
    END LOOP;
    RETURN cursor_;
END $$;
