-- Claims up to p_limit positions of one lane and appends the lane's new head. Correctness depends
-- on the order of the statements. Read docs/internals/engine.md before changing it.
-- moves: available -> running
-- index: lane_claims (lane_id, claim_no); ready_entries (lane_id, lane_seq) and
--        (lane_id, txid, lane_seq); ready_tombstones (lane_id, first_seq)
-- bound: p_limit claimed positions, 5,000 skipped ones, and late ones once
-- params: runtime, lane, limit, claimed_at, deadline_at. Returns the claim's number, the positions,
--         their number, and whether another call may find more at once (null: once other sessions
--         release the lane or its jobs). Call it only through awa.claim, which sets the planner's
--         options. o_slot is set only if all claimed jobs are in that slot, and the claim
--         takes or releases none of their unique keys.
--         With p_ruled, rules take their jobs first, and o_diverted says whether they took any
--         (null: another session has the lane).
--         With p_has_rate, o_expired counts the claimed jobs that don't use up the rate.
--         Without p_may_bypass, the caller has locked awa.bypassed_locks and found it empty.
-- PostgreSQL sets up each query, expression and call again in every transaction. So whatever the
-- usual claim doesn't need stands behind a condition.
CREATE OR REPLACE FUNCTION awa.claim_lane(
    p_runtime uuid, p_lane int, p_limit int, p_claimed_at timestamptz, p_deadline_at timestamptz,
    p_ruled boolean DEFAULT false, p_has_rate boolean DEFAULT false,
    p_may_bypass boolean DEFAULT true,
    OUT o_claim_no bigint, OUT o_seqs int8multirange, OUT o_jobs int, OUT o_more boolean,
    OUT o_slot smallint, OUT o_diverted boolean, OUT o_expired int)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    pauses constant boolean := current_setting('awa.pause_points', true) <> '';
    high bigint;  -- the last assigned position
    -- From the old head, and from awa.ring:
    old_cursor bigint; old_owed int8multirange; total bigint; seen pg_snapshot; alone boolean;
    trusted bigint; ids_until xid8; open_slot smallint;
    snap pg_snapshot; had_id boolean;
    owed int8multirange;  -- the positions that stay pending
    due int8multirange;  -- the pending and late positions that this claim has locked
    room int;  -- what they leave of the limit
    -- The search from the cursor on. Its end becomes the new cursor.
    window_start bigint; window_end bigint; dead int8multirange; last_taken bigint;
    keyed_seqs int8multirange;
BEGIN
    IF NOT (CASE WHEN p_may_bypass THEN awa.take_lock(awa.lane_lock(), p_lane)
                 ELSE pg_try_advisory_xact_lock(awa.lane_lock(), p_lane) END) THEN
        o_jobs := 0; RETURN;
    END IF;
    -- Read before the snapshot. The owner of any position up to `high` already has its transaction
    -- id, so a row up to there that the snapshot doesn't show will be recognized as late.
    high := coalesce(pg_sequence_last_value('awa.job_positions'), 0);
    IF pauses THEN PERFORM awa.pause_point('claim.before_snapshot'); END IF;
    -- A new statement: head and snapshot together, after the lane's lock and before any row lock.
    SELECT coalesce(h.claim_no, 0) + 1, coalesce(h.cursor, 0), coalesce(h.cursor, 0),
           coalesce(h.owed, '{}'), coalesce(h.owed, '{}'), coalesce(h.total, 0), h.seen, h.alone,
           g.trusted_from, g.last_txid, g.current_slot, p_limit, false,
           pg_current_xact_id_if_assigned() IS NOT NULL, pg_current_snapshot()
      INTO o_claim_no, old_cursor, window_start, old_owed, owed, total, seen, alone,
           trusted, ids_until, open_slot, room, o_diverted, had_id, snap
      FROM awa.ring g
      LEFT JOIN LATERAL (SELECT c.claim_no, c.cursor, c.seen, c.owed, c.total, c.alone
                           FROM awa.lane_claims c
                          WHERE c.lane_id = p_lane ORDER BY c.claim_no DESC LIMIT 1) h ON true;
    IF pauses THEN PERFORM awa.pause_point('claim.after_snapshot'); END IF;
    IF pg_snapshot_xmax(snap) < ids_until THEN
        RAISE EXCEPTION
            'transaction ids went backwards: this database was restored into another cluster'
            USING ERRCODE = 'AW002', HINT = 'Run: awa migrate';
    ELSIF p_ruled OR pg_snapshot_xmax(seen) > pg_snapshot_xmax(snap) THEN
        snap := awa.with_own_transaction(snap);
    END IF;
    IF alone IS NOT TRUE AND seen IS NOT NULL THEN
        owed := owed + awa.late_positions(p_lane, old_cursor, seen, snap, trusted);
    END IF;
    IF NOT isempty(owed) THEN
        SELECT d.o_taken, d.o_left, p_limit - d.o_count INTO due, owed, room
          FROM awa.take_due(p_lane, owed, p_limit, snap, trusted) d;
    END IF;

    -- Tombstoned ranges are skipped without locks, because a committed tombstone is final. If
    -- there are few new positions, the check after the locks is cheaper.
    IF high - window_start >= least(room, 16) AND room > 0 THEN
        IF (SELECT t.last_seq >= window_start FROM awa.ready_tombstones t
             WHERE t.lane_id = p_lane ORDER BY t.first_seq DESC LIMIT 1) THEN
            SELECT * INTO window_start, window_end, dead
              FROM awa.window_among_tombstones(p_lane, window_start);
        END IF;
    END IF;
    SELECT coalesce(range_agg(int8range(q.lane_seq, q.lane_seq + 1)), '{}'), count(*)::int,
           CASE WHEN min(q.slot) = max(q.slot) AND bool_or(q.changes_key) IS NOT TRUE
                THEN min(q.slot) END,
           range_agg(int8range(q.lane_seq, q.lane_seq + 1)) FILTER (WHERE q.keyed),
           max(q.lane_seq), count(*) < room AND window_end IS NOT NULL
      INTO o_seqs, o_jobs, o_slot, keyed_seqs, last_taken, o_more
      FROM (SELECT r.lane_seq, r.slot, r.unique_key IS NOT NULL OR r.concurrency_key IS NOT NULL
                                           OR r.parent_step IS NOT NULL AS keyed,
                   awa.claim_changes_key(r.unique_key) AS changes_key
              FROM awa.ready_entries r
             WHERE r.lane_id = p_lane AND r.lane_seq >= window_start
               AND r.lane_seq < coalesce(window_end, 9223372036854775807)
               AND (r.lane_seq < trusted OR pg_visible_in_snapshot(r.txid, snap))
               AND (r.lane_seq <@ dead) IS NOT TRUE
             ORDER BY r.lane_seq LIMIT room FOR UPDATE SKIP LOCKED) q;
    window_end := CASE WHEN o_jobs = room THEN coalesce(last_taken + 1, window_start)
                       WHEN o_more THEN window_end
                       ELSE greatest(last_taken + 1, high + 1, window_start) END;
    IF o_jobs = 0 THEN
        -- An idle head is renewed once 5,000 positions have been assigned.
        IF room = p_limit AND owed = old_owed AND window_start = old_cursor AND NOT o_more
           AND window_end - old_cursor < 5000 THEN
            o_more := CASE WHEN isempty(owed) THEN false END; RETURN;
        END IF;
    END IF;
    IF pauses THEN PERFORM awa.pause_point('claim.after_locks'); END IF;
    -- Visible rows of the window that others had locked become pending.
    IF window_end - window_start <> o_jobs THEN
        owed := owed + awa.passed_over(p_lane, window_start, window_end, o_seqs, o_jobs, snap,
                                       trusted);
    END IF;
    IF o_jobs < room AND NOT isempty(owed) AND NOT o_more THEN o_more := NULL; END IF;
    IF room < p_limit THEN
        o_seqs := o_seqs + due; o_jobs := o_jobs + p_limit - room; o_slot := NULL;
    END IF;

    IF pauses AND o_jobs > 0 THEN PERFORM awa.pause_point('claim.before_tombstones'); END IF;
    -- A new statement after the row locks, so that it sees the tombstones of a mover that
    -- committed before the locks were granted.
    IF o_slot IS NULL OR (SELECT t.last_seq >= window_start FROM awa.ready_tombstones t
                           WHERE t.slot = o_slot AND t.lane_id = p_lane
                           ORDER BY t.first_seq DESC LIMIT 1) THEN
        o_seqs := o_seqs - awa.tombstones_within(p_lane, o_seqs);
        o_more := o_more OR (o_jobs = p_limit AND isempty(o_seqs));
        o_jobs := awa.positions_in(o_seqs);
    END IF;
    IF p_ruled OR p_has_rate THEN
        -- Until the new head is appended, the locked jobs are waiting and can leave like others.
        IF p_ruled AND o_jobs > 0 THEN
            o_seqs := o_seqs - awa.apply_rules(p_lane, o_seqs, NULL, o_claim_no);
            o_diverted := awa.positions_in(o_seqs) < o_jobs;
            o_jobs := awa.positions_in(o_seqs);
        END IF;
        IF p_has_rate AND o_jobs > 0 THEN
            o_expired := awa.count_expired(p_lane, o_seqs, p_claimed_at);
            total := total - o_expired;
        END IF;
    END IF;

    IF o_jobs > 0 AND o_slot IS NOT NULL THEN
        -- Alone: the row locks gave this transaction its id, and all lower ids had ended in the
        -- snapshot. Higher ids get positions beyond the cursor, so no row can be late.
        INSERT INTO awa.lane_claims (claim_no, cursor, claimed_at, deadline_at, total, runtime_id,
                                     lane_id, jobs, slot, seqs, seen, owed, keyed, alone)
        VALUES (o_claim_no, window_end, p_claimed_at, p_deadline_at, total + o_jobs, p_runtime,
                p_lane, o_jobs, o_slot, o_seqs, snap, owed, nullif(keyed_seqs * o_seqs, '{}'),
                NOT had_id AND pg_current_xact_id() = pg_snapshot_xmin(snap));
    ELSIF o_jobs > 0 THEN
        PERFORM awa.append_heads(p_runtime, p_lane, o_claim_no, o_seqs, window_end, snap, owed,
                                 total + o_jobs, p_claimed_at, p_deadline_at);
    ELSIF window_end <> old_cursor OR owed <> old_owed THEN
        INSERT INTO awa.lane_claims (claim_no, cursor, claimed_at, total, lane_id, jobs, slot, seqs,
                                     seen, owed)
        VALUES (o_claim_no, window_end, p_claimed_at, total, p_lane, 0, open_slot, '{}', snap,
                owed);
    END IF;
END $$;

DROP FUNCTION IF EXISTS awa.begin_claim, awa.take_new,
    awa.claim_lane(uuid, int, int, timestamptz, timestamptz, boolean, boolean);

-- Appends the head of a claim that changes unique keys or may span slots: one row for each slot.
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
