-- Claims up to p_limit positions of one lane and appends the lane's new head. Correctness depends
-- on the order of the statements. Read docs/explain/engine.md before changing it.
-- moves: available -> running
-- index: lane_claims (lane_id, claim_no); ready_entries (lane_id, lane_seq) and
--        (lane_id, txid, lane_seq); ready_tombstones (lane_id, first_seq)
-- bound: p_limit claimed positions, 5,000 skipped ones, and late ones once
-- params: runtime, lane, limit, claimed_at, deadline_at. Returns the claim's number, the positions,
--         their number, and whether another call may find more at once (null: once other sessions
--         release the lane or its jobs). Call it only through awa.claim, which sets the planner's
--         options. o_slot is set only if all claimed jobs are in that slot and have no keys.
--         With p_ruled, rules take their jobs first, and o_diverted says whether they took any
--         (null: another session has the lane).
--         With p_has_rate, o_expired counts the claimed jobs that don't use up the rate.
CREATE OR REPLACE FUNCTION awa.claim_lane(
    p_runtime uuid, p_lane int, p_limit int, p_claimed_at timestamptz, p_deadline_at timestamptz,
    p_ruled boolean DEFAULT false, p_has_rate boolean DEFAULT false,
    OUT o_claim_no bigint, OUT o_seqs int8multirange, OUT o_jobs int, OUT o_more boolean,
    OUT o_slot smallint, OUT o_diverted boolean, OUT o_expired int)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    head awa.lane_head;
    due record;
    fresh awa.new_rows;
    cursor_ bigint;
    owed int8multirange := '{}';
    had_id boolean;
    at_limit boolean;
BEGIN
    o_jobs := 0; o_seqs := '{}';
    head := awa.begin_claim(p_lane, p_ruled);
    IF head.claim_no IS NULL THEN RETURN; END IF;
    o_claim_no := head.claim_no + 1; o_more := false; o_diverted := false; cursor_ := head.cursor;

    IF NOT isempty(head.due) THEN
        due := awa.take_due(p_lane, head.due, p_limit, head.snap, head.trusted);
        o_seqs := due.o_taken; o_jobs := due.o_count; owed := due.o_left;
    END IF;
    IF o_jobs < p_limit THEN
        had_id := pg_current_xact_id_if_assigned() IS NOT NULL;
        fresh := awa.take_new(p_lane, head, p_limit - o_jobs, o_jobs > 0 OR owed <> head.owed);
        IF o_jobs = 0 THEN o_slot := fresh.slot; END IF;
        o_seqs := o_seqs + fresh.seqs; o_jobs := o_jobs + fresh.jobs;
        owed := owed + fresh.passed; cursor_ := fresh.cursor; o_more := fresh.has_more;
    END IF;
    at_limit := o_jobs >= p_limit;

    IF o_jobs > 0 THEN
        IF current_setting('awa.pause_points', true) <> '' THEN
            PERFORM awa.pause_point('claim.before_tombstones');
        END IF;
        -- A new statement after the row locks, so that it sees the tombstones of a mover that
        -- committed before the locks were granted.
        IF o_slot IS NULL OR EXISTS (SELECT FROM awa.ready_tombstones t
                                      WHERE t.slot = o_slot AND t.lane_id = p_lane) THEN
            o_seqs := o_seqs - awa.tombstones_within(p_lane, o_seqs);
            o_more := o_more OR (at_limit AND isempty(o_seqs));
            o_jobs := awa.positions_in(o_seqs);
        END IF;
    END IF;
    -- Until the new head is appended, the locked jobs are waiting and can leave like any others.
    IF p_ruled AND o_jobs > 0 THEN
        o_seqs := o_seqs - awa.apply_rules(p_lane, o_seqs, NULL, o_claim_no);
        o_diverted := awa.positions_in(o_seqs) < o_jobs;
        o_jobs := awa.positions_in(o_seqs);
    END IF;
    IF p_has_rate AND o_jobs > 0 THEN
        o_expired := awa.count_expired(p_lane, o_seqs, p_claimed_at);
        head.total := head.total - o_expired;
    END IF;
    IF NOT o_more AND NOT at_limit AND NOT isempty(owed) THEN o_more := NULL; END IF;
    IF o_jobs = 0 AND cursor_ = head.cursor AND owed = head.owed THEN RETURN; END IF;

    IF o_jobs = 0 THEN
        INSERT INTO awa.lane_claims (claim_no, cursor, claimed_at, total, lane_id, jobs, slot, seqs,
                                     seen, owed)
        VALUES (o_claim_no, cursor_, p_claimed_at, head.total, p_lane, 0, head.open_slot, '{}',
                head.snap, owed);
    ELSIF o_slot IS NOT NULL THEN
        -- Alone: the row locks gave this transaction its id, and all lower ids had ended in the
        -- snapshot. Higher ids get positions beyond the cursor, so no row can be late.
        INSERT INTO awa.lane_claims (claim_no, cursor, claimed_at, deadline_at, total, runtime_id,
                                     lane_id, jobs, slot, seqs, seen, owed, alone)
        VALUES (o_claim_no, cursor_, p_claimed_at, p_deadline_at, head.total + o_jobs, p_runtime,
                p_lane, o_jobs, o_slot, o_seqs, head.snap, owed,
                NOT had_id AND pg_current_xact_id() = pg_snapshot_xmin(head.snap));
    ELSE
        PERFORM awa.append_heads(p_runtime, p_lane, o_claim_no, o_seqs, cursor_, head.snap, owed,
                                 head.total + o_jobs, p_claimed_at, p_deadline_at);
    END IF;
END $$;

-- Locks a lane, reads its head and takes the claim's snapshot. Returns null if another session has
-- the lane.
-- index: lane_claims (lane_id, claim_no), and that of awa.late_positions
CREATE OR REPLACE FUNCTION awa.begin_claim(p_lane int, p_ruled boolean) RETURNS awa.lane_head
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    head awa.lane_head;
    seen pg_snapshot;  -- of the claim that wrote the head
    alone boolean;
    ids_until xid8;  -- the newest transaction id recorded in the ring
    pauses constant boolean := current_setting('awa.pause_points', true) <> '';
BEGIN
    IF NOT awa.take_lock(awa.lane_lock(), p_lane) THEN RETURN NULL; END IF;
    -- Read before the snapshot. The owner of any position up to `high` already has its transaction
    -- id, so a row up to there that the snapshot doesn't show will be recognized as late.
    SELECT CASE WHEN p.is_called THEN p.last_value ELSE p.last_value - 1 END INTO head.high
      FROM awa.job_positions p;
    IF pauses THEN PERFORM awa.pause_point('claim.before_snapshot'); END IF;
    -- A new statement: head and snapshot together, after the lane's lock and before any row lock.
    SELECT h.claim_no, h.cursor, h.seen, h.owed, h.owed, h.total, h.alone, g.trusted_from,
           g.last_txid, g.current_slot, pg_current_snapshot()
      INTO head.claim_no, head.cursor, seen, head.owed, head.due, head.total, alone, head.trusted,
           ids_until, head.open_slot, head.snap
      FROM awa.ring g
      LEFT JOIN LATERAL (SELECT c.claim_no, c.cursor, c.seen, c.owed, c.total, c.alone
                           FROM awa.lane_claims c
                          WHERE c.lane_id = p_lane ORDER BY c.claim_no DESC LIMIT 1) h ON true;
    IF pauses THEN PERFORM awa.pause_point('claim.after_snapshot'); END IF;
    IF pg_snapshot_xmax(head.snap) < ids_until THEN
        RAISE EXCEPTION
            'transaction ids went backwards: this database was restored into another cluster'
            USING ERRCODE = 'AW002', HINT = 'Run: awa migrate';
    END IF;
    IF p_ruled OR pg_snapshot_xmax(seen) > pg_snapshot_xmax(head.snap) THEN
        head.snap := awa.with_own_transaction(head.snap);
    END IF;
    IF head.claim_no IS NULL THEN
        head.claim_no := 0; head.cursor := 0; head.total := 0; head.owed := '{}'; head.due := '{}';
    ELSIF alone IS NOT TRUE THEN
        head.due := head.due
            + awa.late_positions(p_lane, head.cursor, seen, head.snap, head.trusted);
    END IF;
    RETURN head;
END $$;

-- Locks up to p_limit rows from the cursor on, and chooses the new cursor.
-- index: ready_entries (lane_id, lane_seq), ready_tombstones (lane_id, first_seq)
-- bound: p_limit rows, and 5,000 skipped ones
-- params: p_writes_head says that the claim appends a head even if it finds no row here
CREATE OR REPLACE FUNCTION awa.take_new(p_lane int, p_head awa.lane_head, p_limit int,
                                        p_writes_head boolean) RETURNS awa.new_rows
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    walk_limit constant int := 5000;  -- rows skipped in one call if there are tombstones among them
    renew_after constant bigint := 5000;  -- assigned positions, after which an idle head is renewed
    few constant int := 16;  -- locking this many rows costs about as much as another query
    cursor_ bigint := p_head.cursor;
    window_end bigint := 9223372036854775807;
    has_tombstones boolean;
    dead int8multirange := '{}';  -- the tombstones of the window
    last_seq_ bigint;
    fresh awa.new_rows;
BEGIN
    -- Tombstoned ranges are skipped without locks, because a committed tombstone is final.
    -- If all new positions fit into this claim, the check after the locks is enough.
    IF p_head.high - cursor_ >= least(p_limit, few) THEN
        SELECT t.last_seq >= cursor_ INTO has_tombstones FROM awa.ready_tombstones t
         WHERE t.lane_id = p_lane ORDER BY t.first_seq DESC LIMIT 1;
    END IF;
    IF has_tombstones THEN
        cursor_ := awa.pass_tombstones(p_lane, cursor_);
        SELECT coalesce(min(w.lane_seq), window_end) INTO window_end
          FROM (SELECT r.lane_seq FROM awa.ready_entries r
                 WHERE r.lane_id = p_lane AND r.lane_seq >= cursor_ ORDER BY r.lane_seq
                OFFSET walk_limit LIMIT 1) w;
        dead := coalesce(awa.dead_between(p_lane, cursor_, window_end), '{}');
    END IF;
    SELECT coalesce(range_agg(int8range(q.lane_seq, q.lane_seq + 1)), '{}'), count(*)::int,
           CASE WHEN min(q.slot) = max(q.slot) AND NOT bool_or(q.keyed) THEN min(q.slot) END,
           max(q.lane_seq), '{}'::int8multirange, false
      INTO fresh.seqs, fresh.jobs, fresh.slot, last_seq_, fresh.passed, fresh.has_more
      FROM (SELECT r.lane_seq, r.slot, r.unique_key IS NOT NULL OR r.concurrency_key IS NOT NULL
                                           OR r.parent_step IS NOT NULL AS keyed
              FROM awa.ready_entries r
             WHERE r.lane_id = p_lane AND r.lane_seq >= cursor_ AND r.lane_seq < window_end
               AND (r.lane_seq < p_head.trusted OR pg_visible_in_snapshot(r.txid, p_head.snap))
               AND NOT r.lane_seq <@ dead
             ORDER BY r.lane_seq LIMIT p_limit FOR UPDATE SKIP LOCKED) q;
    IF fresh.jobs >= p_limit THEN window_end := last_seq_ + 1;
    ELSIF window_end < 9223372036854775807 THEN fresh.has_more := true;
    ELSE window_end := greatest(coalesce(last_seq_, 0) + 1, p_head.high + 1, cursor_);
    END IF;
    IF p_writes_head OR fresh.jobs > 0 OR cursor_ > p_head.cursor OR fresh.has_more
        OR window_end - p_head.cursor >= renew_after THEN
        IF current_setting('awa.pause_points', true) <> '' THEN
            PERFORM awa.pause_point('claim.after_locks');
        END IF;
        -- Visible rows of the window that others had locked become pending.
        IF window_end - cursor_ <> fresh.jobs THEN
            fresh.passed := awa.passed_over(p_lane, cursor_, window_end, fresh.seqs, fresh.jobs,
                                            p_head.snap, p_head.trusted);
        END IF;
        cursor_ := window_end;
    END IF;
    fresh.cursor := cursor_;
    RETURN fresh;
END $$;

-- Appends the head of a claim whose jobs have keys or are in several slots: one row for each slot.
-- index: ready_entries (lane_id, lane_seq)
-- bound: the given positions
-- Keyed jobs need more than a closure when they end. The claim records them, so that awa.complete
-- doesn't have to read job rows.
CREATE OR REPLACE FUNCTION awa.append_heads(
    p_runtime uuid, p_lane int, p_claim_no bigint, p_seqs int8multirange, p_cursor bigint,
    p_seen pg_snapshot, p_owed int8multirange, p_total bigint, p_claimed_at timestamptz,
    p_deadline_at timestamptz) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    keyed_ int8multirange;
BEGIN
    WITH head AS (
        INSERT INTO awa.lane_claims AS c
               (claim_no, cursor, claimed_at, deadline_at, total, runtime_id, lane_id, jobs,
                slot, seqs, seen, owed, keyed)
        SELECT p_claim_no, p_cursor, p_claimed_at, p_deadline_at, p_total, p_runtime,
               p_lane, count(*), k.slot,
               range_agg(int8range(k.lane_seq, k.lane_seq + 1)), p_seen, p_owed,
               range_agg(int8range(k.lane_seq, k.lane_seq + 1)) FILTER (WHERE k.keyed)
          FROM (SELECT r.slot, r.lane_seq, r.keyed FROM unnest(p_seqs) g CROSS JOIN LATERAL (
                   SELECT e.slot, e.lane_seq, e.unique_key IS NOT NULL
                       OR e.concurrency_key IS NOT NULL OR e.parent_step IS NOT NULL AS keyed
                     FROM awa.ready_entries e
                    WHERE e.lane_id = p_lane AND e.lane_seq >= lower(g)
                      AND e.lane_seq < upper(g) OFFSET 0) r) k
         GROUP BY k.slot
        RETURNING c.keyed
    )
    SELECT range_agg(h.keyed) INTO keyed_ FROM head h;
    IF keyed_ IS NOT NULL THEN PERFORM awa.follow_claimed(p_lane, keyed_); END IF;
END $$;

-- Returns a snapshot in which this transaction's rows are visible, so that a claim can take the
-- jobs that it has just released. The head records it, or the next claim would take them again as
-- late.
-- The transactions in between were running, and stay invisible.
CREATE OR REPLACE FUNCTION awa.with_own_transaction(p_snap pg_snapshot) RETURNS pg_snapshot
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    own constant bigint := pg_current_xact_id_if_assigned()::text::bigint;
    past constant bigint := pg_snapshot_xmax(p_snap)::text::bigint;
BEGIN
    IF own IS NULL OR own < past THEN RETURN p_snap; END IF;
    RETURN format('%s:%s:%s', pg_snapshot_xmin(p_snap), own + 1, array_to_string(
               ARRAY(SELECT pg_snapshot_xip(p_snap)::text::bigint)
               || ARRAY(SELECT generate_series(past, own - 1)), ','))::pg_snapshot;
END $$;
