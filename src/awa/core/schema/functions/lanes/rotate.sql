-- Opens the next ring slot if the current one is old or large enough, and returns what it did.
-- params: age in seconds and size in bytes at which a slot is closed, the time (null: now)
-- The ring moves only into an empty slot, and passes those that a backlog keeps. If none is empty,
-- it returns 'blocked', and the current slot grows.
CREATE OR REPLACE FUNCTION awa.rotate(p_max_age_s float8, p_max_bytes bigint,
                                      p_now timestamptz DEFAULT NULL) RETURNS text
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    now_ constant timestamptz := coalesce(p_now, clock_timestamp());
    max_age constant interval := make_interval(secs => p_max_age_s);
    ring awa.ring;
    next_slot smallint;
BEGIN
    PERFORM awa.require_read_committed();
    PERFORM awa.begin_ring_read();
    PERFORM awa.seal_closed_slots();
    UPDATE awa.ring SET last_txid = pg_current_xact_id() WHERE one RETURNING * INTO ring;
    IF awa.slot_is_empty(ring.current_slot) THEN
        UPDATE awa.ring SET opened_at = now_ WHERE one;
        RETURN 'empty';
    END IF;
    IF ring.opened_at > now_ - max_age THEN
        IF pg_total_relation_size(format('awa.ready_entries_%s', ring.current_slot)::regclass)
           < p_max_bytes OR NOT awa.has_spare_slot(max_age, now_) THEN
            RETURN 'young';
        END IF;
    END IF;
    -- A retired slot may look empty because everything was copied, but it still has to be
    -- truncated.
    SELECT s.slot INTO next_slot FROM awa.ring_slots s
     WHERE s.slot <> ring.current_slot AND s.retired_txid IS NULL AND awa.slot_is_empty(s.slot)
     ORDER BY s.slot < ring.current_slot, s.slot LIMIT 1;
    -- A new statement, because the slot may have been retired after that one began.
    IF NOT EXISTS (SELECT FROM awa.ring_slots s WHERE s.slot = next_slot AND s.retired_txid IS NULL)
        THEN RETURN 'blocked'; END IF;
    UPDATE awa.ring SET current_slot = next_slot, opened_at = now_, sealed_txid = NULL,
           sealed_seq = NULL
     WHERE one;
    RETURN 'rotated';
END $$;

-- Seals the closed slots once no job can enter them any more, so that claims can leave them out.
-- index: ready_entries (lane_id, lane_seq)
-- bound: once per rotation, pg_stat_activity, and for each slot a lock request and a probe per used
--        lane
-- A statement writes into the slot that its snapshot shows as current. If it waits for a lock, that
-- can be long after the rotation. Nothing here relies on when a writer gets its transaction ID.
CREATE OR REPLACE FUNCTION awa.seal_closed_slots() RETURNS void
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
    ring awa.ring;
BEGIN
    -- 1. The rotation has committed. Its transaction was last_txid, or ended before that one did.
    SELECT * INTO ring FROM awa.ring g FOR UPDATE;
    IF ring.sealed_txid IS NOT NULL OR ring.last_txid = pg_current_xact_id() THEN RETURN; END IF;
    -- 2. Every snapshot shows it, so nobody begins to write into a closed slot.
    PERFORM pg_stat_clear_snapshot();
    IF awa.is_pinned(ring.last_txid, clock_timestamp()) THEN RETURN; END IF;
    -- 3. Those that have written there have ended, except perhaps this transaction.
    IF EXISTS (SELECT FROM awa.ring_slots s
                WHERE s.slot <> ring.current_slot AND awa.has_writers(s.slot)) THEN
        RETURN;
    END IF;
    -- 4. So a new statement sees all their jobs. The sequence's value would be a bound too, but a
    -- backlog in the current slot would then keep its lane from being settled.
    UPDATE awa.ring g
       SET sealed_txid = greatest(pg_snapshot_xmax(pg_current_snapshot()), pg_current_xact_id()),
           sealed_seq = (
               SELECT coalesce(max(last_job.lane_seq), 0)
                 FROM awa.ring_slots closed, awa.used_lanes() lane(id),
                      LATERAL (SELECT entry.lane_seq FROM awa.ready_entries entry
                                WHERE entry.slot = closed.slot AND entry.lane_id = lane.id
                                ORDER BY entry.lane_seq DESC LIMIT 1) last_job
                WHERE closed.slot <> ring.current_slot)
     WHERE one;
END $$;

-- Returns whether the ring can rotate early, and still find an empty slot for each rotation by age.
-- bound: the first closure of each slot
-- Jobs end in a slot for one period, and are then retained for as many periods as there are slots,
-- minus two. A slot with a backlog, or one that is already late, may never become empty.
CREATE OR REPLACE FUNCTION awa.has_spare_slot(p_period interval, p_now timestamptz) RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    time_to_prune constant interval := p_period / 8;
BEGIN
    RETURN (
        WITH forecast AS MATERIALIZED (
            SELECT CASE WHEN awa.slot_is_empty(s.slot) AND s.retired_txid IS NULL THEN p_now
                        WHEN b.slot IS NULL AND e.expires_at > p_now
                        THEN e.expires_at + time_to_prune
                        ELSE 'infinity' END AS empty_at
              FROM awa.ring g JOIN awa.ring_slots s ON s.slot <> g.current_slot
              LEFT JOIN awa.slot_backlogs b ON b.slot = s.slot
             CROSS JOIN LATERAL (
                   SELECT awa.first_closure_at(s.slot) + (g.slots - 1) * p_period) e(expires_at)
        ), turns AS (
            SELECT f.empty_at,
                   p_now + (row_number() OVER (ORDER BY f.empty_at) - 1) * p_period AS needed_at
              FROM forecast f
        )
        SELECT bool_and(t.empty_at <= t.needed_at) FROM turns t);
END $$;

-- Returns whether a slot's four tables are empty.
CREATE OR REPLACE FUNCTION awa.slot_is_empty(p_slot int) RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    RETURN NOT EXISTS (SELECT FROM awa.ready_entries WHERE slot = p_slot)
       AND NOT EXISTS (SELECT FROM awa.lane_claims WHERE slot = p_slot)
       AND NOT EXISTS (SELECT FROM awa.ready_tombstones WHERE slot = p_slot)
       AND NOT EXISTS (SELECT FROM awa.attempt_closures WHERE slot = p_slot);
END $$;
