-- Opens the next ring slot if the current one is old or large enough, and returns what it did.
-- params: age in seconds and size in bytes at which a slot is closed, the time (null: now)
-- The ring moves only into an empty slot, and passes those that a backlog keeps. If none is empty,
-- it returns 'blocked', and the current slot grows.
CREATE OR REPLACE FUNCTION awa.rotate(p_max_age_s float8, p_max_bytes bigint,
                                      p_now timestamptz DEFAULT NULL) RETURNS text
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    now_ constant timestamptz := coalesce(p_now, clock_timestamp());
    ring awa.ring;
    next_slot smallint;
BEGIN
    PERFORM awa.require_read_committed();
    PERFORM awa.begin_ring_read();
    UPDATE awa.ring SET last_txid = pg_current_xact_id() WHERE one RETURNING * INTO ring;
    IF awa.slot_is_empty(ring.current_slot) THEN
        UPDATE awa.ring SET opened_at = now_ WHERE one;
        RETURN 'empty';
    END IF;
    IF ring.opened_at > now_ - make_interval(secs => p_max_age_s)
       AND pg_total_relation_size(format('awa.ready_entries_%s',
                                         ring.current_slot)::regclass) < p_max_bytes THEN
        RETURN 'young';
    END IF;
    -- A retired slot may look empty because everything was copied, but it still has to be
    -- truncated.
    SELECT s.slot INTO next_slot FROM awa.ring_slots s
     WHERE s.slot <> ring.current_slot AND s.retired_txid IS NULL AND awa.slot_is_empty(s.slot)
     ORDER BY s.slot < ring.current_slot, s.slot LIMIT 1;
    -- A new statement, because the slot may have been retired after that one began.
    IF NOT EXISTS (SELECT FROM awa.ring_slots s WHERE s.slot = next_slot AND s.retired_txid IS NULL)
        THEN RETURN 'blocked'; END IF;
    UPDATE awa.ring SET current_slot = next_slot, opened_at = now_ WHERE one;
    RETURN 'rotated';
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
