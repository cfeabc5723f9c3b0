-- The helpers of awa.claim_lane, in the order of its phases. They share three parameters: p_snap is
-- the claim's snapshot, positions below p_trusted are always visible, because they predate a
-- restore, and p_slot is the only slot to search (null: all).

-- Returns whether a row is in the slot to search. It is inlined, so that a generic plan opens only
-- that partition.
CREATE OR REPLACE FUNCTION awa.is_in_slot(p_row_slot smallint, p_slot smallint) RETURNS boolean
LANGUAGE sql IMMUTABLE
    RETURN p_row_slot BETWEEN coalesce(p_slot, 0) AND coalesce(p_slot, 32767);

-- Returns the positions of late jobs (phase 4). They are below the cursor, and their transactions
-- were running when the cursor passed them but have ended since.
-- index: ready_entries (lane_id, txid, lane_seq)
-- bound: the late rows; rows of running transactions are never read
-- Only two groups of transactions matter: those listed in `seen` that the snapshot shows, and those
-- that started later and have ended. IS TRUE keeps the planner from taking the positions for a
-- narrow range, and reading the lane's history.
CREATE OR REPLACE FUNCTION awa.late_positions(
    p_lane int, p_cursor bigint, p_seen pg_snapshot, p_snap pg_snapshot,
    p_trusted bigint, p_slot smallint DEFAULT NULL) RETURNS int8multirange
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    old_xmax constant xid8 := pg_snapshot_xmax(p_seen);
    new_xmax constant xid8 := pg_snapshot_xmax(p_snap);
    ended_txids xid8[];
    late int8multirange := '{}';
    range_count int;
BEGIN
    -- If neither snapshot lists a running transaction, one index range holds all late rows.
    IF pg_snapshot_xmin(p_seen) = old_xmax AND pg_snapshot_xmin(p_snap) = new_xmax THEN
        IF old_xmax = new_xmax THEN
            RETURN late;
        END IF;
        PERFORM FROM awa.ready_entries k
          WHERE k.lane_id = p_lane AND k.txid >= old_xmax AND k.txid < new_xmax
            AND k.lane_seq < p_cursor AND awa.is_in_slot(k.slot, p_slot)
          ORDER BY k.txid LIMIT 1;
        IF NOT FOUND THEN
            RETURN late;
        END IF;
    END IF;
    SELECT coalesce(array_agg(x), '{}') INTO ended_txids
      FROM pg_snapshot_xip(p_seen) x WHERE pg_visible_in_snapshot(x, p_snap);
    IF ended_txids = '{}' AND old_xmax = new_xmax THEN
        RETURN late;
    END IF;
    -- Of the transactions that started after the old snapshot, the ended ones lie in the gaps
    -- between the IDs that are still running.
    WITH boundaries AS (
        SELECT (old_xmax::text::bigint - 1)::text::xid8 AS x
        UNION SELECT x FROM pg_snapshot_xip(p_snap) x WHERE x >= old_xmax
        UNION SELECT new_xmax
    ), gaps AS (
        SELECT x AS after, lead(x) OVER (ORDER BY x) AS before FROM boundaries
    ), late_jobs AS (
        SELECT r.lane_seq FROM unnest(ended_txids) e CROSS JOIN LATERAL (
            SELECT k.lane_seq FROM awa.ready_entries k
             WHERE k.lane_id = p_lane AND k.txid = e AND k.lane_seq < p_cursor
               AND (k.lane_seq >= p_trusted) IS TRUE AND awa.is_in_slot(k.slot, p_slot) OFFSET 0) r
        UNION ALL
        SELECT r.lane_seq FROM gaps g CROSS JOIN LATERAL (
            SELECT k.lane_seq FROM awa.ready_entries k
             WHERE k.lane_id = p_lane AND k.txid > g.after AND k.txid < g.before
               AND k.lane_seq < p_cursor AND (k.lane_seq >= p_trusted) IS TRUE
               AND awa.is_in_slot(k.slot, p_slot) OFFSET 0) r
    )
    SELECT coalesce(range_agg(int8range(lane_seq, lane_seq + 1)), '{}') INTO late FROM late_jobs;
    IF isempty(late) THEN
        RETURN late;
    END IF;
    SELECT count(*) INTO range_count FROM (SELECT FROM unnest(late) LIMIT 65) few;
    RETURN CASE WHEN range_count > 64 THEN awa.join_ranges(p_lane, late) ELSE late END;
END $$;

-- Locks up to p_limit of the pending and late positions in p_due (phase 4). Returns the locked
-- positions, the positions that stay pending, and the number of locked jobs.
-- index: ready_entries (lane_id, lane_seq), ready_tombstones (lane_id, first_seq)
-- bound: p_limit rows, and the locked ones and the tombstones among them
-- A whole backlog can be late, so its tombstones are read in growing pages.
CREATE OR REPLACE FUNCTION awa.take_due(
    p_lane int, p_due int8multirange, p_limit int, p_snap pg_snapshot, p_trusted bigint,
    OUT o_taken int8multirange, OUT o_left int8multirange, OUT o_count int)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    has_tombstones constant boolean := awa.has_tombstones(p_lane, lower(p_due), upper(p_due));
    page_tombstones bigint := p_limit::bigint + 16;
    page int8multirange;
    examined bigint;  -- all due positions below it were examined
    not_locked int8multirange := '{}';
BEGIN
    o_taken := '{}';
    o_left := p_due;
    o_count := 0;
    WHILE o_count < p_limit AND NOT isempty(o_left) LOOP
        page := o_left;
        examined := upper(p_due);
        -- A committed tombstone is final, so its rows needn't be read. Phase 7 finds newer ones.
        IF has_tombstones THEN
            examined := least(examined, (
                SELECT t.first_seq FROM awa.ready_tombstones t
                 WHERE t.lane_id = p_lane AND t.first_seq >= lower(page)
                 ORDER BY t.first_seq OFFSET page_tombstones LIMIT 1));
            page := page * int8multirange(int8range(NULL, examined))
                    - awa.dead_in_span(p_lane, lower(page), examined);
            page_tombstones := page_tombstones * 4;
        END IF;
        SELECT o_taken + coalesce(range_agg(int8range(q.lane_seq, q.lane_seq + 1)), '{}'),
               o_count + count(*),
               CASE WHEN o_count + count(*) = p_limit THEN max(q.lane_seq) + 1 ELSE examined END
          INTO o_taken, o_count, examined
          FROM (SELECT k.lane_seq FROM unnest(page) g CROSS JOIN LATERAL (
                    SELECT r.lane_seq FROM awa.ready_entries r
                     WHERE r.lane_id = p_lane AND r.lane_seq >= lower(g) AND r.lane_seq < upper(g)
                       AND (r.lane_seq < p_trusted OR pg_visible_in_snapshot(r.txid, p_snap))
                     ORDER BY r.lane_seq FOR UPDATE SKIP LOCKED) k
                 LIMIT p_limit - o_count) q;
        not_locked := not_locked + page * int8multirange(int8range(NULL, examined)) - o_taken;
        o_left := p_due * int8multirange(int8range(examined, NULL));
    END LOOP;
    PERFORM awa.pause_point('claim.after_due_locks');
    IF isempty(not_locked) THEN
        RETURN;
    END IF;
    -- A range stays pending if it has a job, which another session must have locked. As in
    -- awa.join_ranges, its positions without a job do no harm.
    SELECT o_left + coalesce(range_agg(g), '{}') INTO o_left
      FROM unnest(not_locked) g CROSS JOIN LATERAL (
          SELECT FROM awa.ready_entries r
           WHERE r.lane_id = p_lane AND r.lane_seq >= lower(g) AND r.lane_seq < upper(g)
             AND (r.lane_seq < p_trusted OR pg_visible_in_snapshot(r.txid, p_snap))
           ORDER BY r.lane_seq LIMIT 1) first_job;
END $$;

-- Returns whether a tombstone covers any position from p_from to below p_to.
-- index: ready_tombstones (lane_id, first_seq)
-- bound: one tombstone. They don't overlap, so the one that begins last also ends last.
CREATE OR REPLACE FUNCTION awa.has_tombstones(p_lane int, p_from bigint, p_to bigint)
RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    RETURN (SELECT t.last_seq >= p_from FROM awa.ready_tombstones t
             WHERE t.lane_id = p_lane AND t.first_seq < p_to
             ORDER BY t.first_seq DESC LIMIT 1) IS TRUE;
END $$;

-- Returns where a claim searches for p_limit jobs if the lane has tombstones beyond its cursor, and
-- the tombstones that it will meet (phase 5). o_end is null unless the search has to stop early,
-- because 5,000 rows contain too few jobs.
-- index: ready_entries (lane_id, lane_seq), ready_tombstones (lane_id, first_seq)
-- bound: about twice p_limit rows; if most have tombstones, one call of awa.pass_tombstones and
--        growing windows of up to 5,000 rows
CREATE OR REPLACE FUNCTION awa.window_among_tombstones(
    p_lane int, p_cursor bigint, p_limit int,
    OUT o_start bigint, OUT o_end bigint, OUT o_dead int8multirange)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    rows_max constant int := 5000;
    window_rows int := least(2 * p_limit::bigint + 16, rows_max);
    has_passed boolean := false;  -- whether o_start is past the tombstones at the cursor
BEGIN
    o_start := p_cursor;
    LOOP
        SELECT r.lane_seq INTO o_end FROM awa.ready_entries r
         WHERE r.lane_id = p_lane AND r.lane_seq >= o_start
         ORDER BY r.lane_seq OFFSET window_rows LIMIT 1;
        o_dead := awa.dead_in_span(p_lane, o_start, coalesce(o_end, 9223372036854775807))
                  * int8multirange(int8range(o_start, o_end));
        IF o_end IS NOT NULL AND window_rows - awa.positions_in(o_dead) >= p_limit THEN
            -- The window has enough jobs. If some are locked, the search continues beyond it.
            o_end := NULL;
            RETURN;
        END IF;
        IF has_passed THEN
            EXIT WHEN o_end IS NULL OR window_rows = rows_max;
        ELSE
            o_start := awa.pass_tombstones(p_lane, p_cursor);
            has_passed := true;
            EXIT WHEN o_end IS NULL;
        END IF;
        window_rows := least(window_rows * 8, rows_max);
    END LOOP;
END $$;

-- Moves a cursor past tombstones that begin at the lane's next row.
-- index: ready_entries (lane_id, lane_seq), ready_tombstones (lane_id, first_seq)
-- bound: 200 ranges, and one call of awa.end_of_tombstones
CREATE OR REPLACE FUNCTION awa.pass_tombstones(p_lane int, p_cursor bigint) RETURNS bigint
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    next_seq bigint;
    last_dead bigint;
    short_ranges int := 0;  -- in a row
BEGIN
    FOR step IN 1 .. 200 LOOP
        SELECT r.lane_seq INTO next_seq FROM awa.ready_entries r
         WHERE r.lane_id = p_lane AND r.lane_seq >= p_cursor ORDER BY r.lane_seq LIMIT 1;
        EXIT WHEN next_seq IS NULL;
        SELECT t.last_seq INTO last_dead FROM awa.ready_tombstones t
         WHERE t.lane_id = p_lane AND t.first_seq <= next_seq ORDER BY t.first_seq DESC LIMIT 1;
        EXIT WHEN last_dead IS NULL OR last_dead < next_seq;
        p_cursor := last_dead + 1;
        -- If lanes were filled in turn, each job has a tombstone of its own. Read those in bulk.
        short_ranges := CASE WHEN last_dead - next_seq < 16 THEN short_ranges + 1 ELSE 0 END;
        IF short_ranges = 16 THEN
            RETURN awa.end_of_tombstones(p_lane, p_cursor);
        END IF;
    END LOOP;
    RETURN p_cursor;
END $$;

-- Returns the positions of a window that are visible in the snapshot, not tombstoned and not taken.
-- Other sessions have locked these jobs, so they become pending (phase 6).
-- index: ready_entries (lane_id, lane_seq), ready_tombstones (lane_id, first_seq)
-- bound: the window
CREATE OR REPLACE FUNCTION awa.passed_over(
    p_lane int, p_from bigint, p_to bigint, p_taken int8multirange, p_taken_count int,
    p_snap pg_snapshot, p_trusted bigint, p_slot smallint)
RETURNS int8multirange
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    visible int8multirange;
    visible_count bigint;
BEGIN
    SELECT count(*) INTO visible_count FROM awa.ready_entries r
     WHERE r.lane_id = p_lane AND r.lane_seq >= p_from AND r.lane_seq < p_to
       AND awa.is_in_slot(r.slot, p_slot)
       AND (r.lane_seq < p_trusted OR pg_visible_in_snapshot(r.txid, p_snap));
    IF visible_count = p_taken_count THEN
        RETURN '{}';
    END IF;
    SELECT coalesce(range_agg(int8range(r.lane_seq, r.lane_seq + 1)), '{}') INTO visible
      FROM awa.ready_entries r
     WHERE r.lane_id = p_lane AND r.lane_seq >= p_from AND r.lane_seq < p_to
       AND (r.lane_seq < p_trusted OR pg_visible_in_snapshot(r.txid, p_snap));
    RETURN visible - p_taken - awa.dead_in_span(p_lane, p_from, p_to);
END $$;

-- Returns the tombstone ranges that overlap any of these positions, and perhaps others near them
-- (phase 7).
-- index: ready_tombstones (lane_id, first_seq)
-- bound: per range, those that begin in it and the one before; close ranges count as one
CREATE OR REPLACE FUNCTION awa.tombstones_within(p_lane int, p_positions int8multirange)
    RETURNS int8multirange
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    tombstoned int8multirange;
BEGIN
    IF NOT awa.has_tombstones(p_lane, lower(p_positions), upper(p_positions)) THEN
        RETURN '{}';
    END IF;
    SELECT coalesce(range_agg(int8range(t.first_seq, t.last_seq + 1)), '{}') INTO tombstoned
      FROM unnest(awa.merge_if_dense(p_positions)) g CROSS JOIN LATERAL (
          SELECT i.first_seq, i.last_seq FROM awa.ready_tombstones i
           WHERE i.lane_id = p_lane AND i.first_seq >= lower(g) AND i.first_seq < upper(g)
          UNION ALL
          (SELECT b.first_seq, b.last_seq FROM awa.ready_tombstones b
            WHERE b.lane_id = p_lane AND b.first_seq < lower(g) ORDER BY b.first_seq DESC
            LIMIT 1)) t;
    RETURN tombstoned;
END $$;
