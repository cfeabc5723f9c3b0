-- Returns the slots with a job that completed before p_due_before, and what keeps each of them:
--   snapshot    the session `pid` may still read the retired slot
--   backlog     it has too many unfinished `jobs`, mostly of `queue`
--   open        it is still the current slot; `queue` has the largest backlog in another slot
--   newer_jobs  a job of `queue` ended in it at `newest_at`, which is after p_keep_from
--   lock        the session `pid` (null: a prepared transaction) has locked a closed slot
--   unknown     none of these
-- bound: the first closure of each slot; more only for slots that are overdue
CREATE OR REPLACE FUNCTION awa.overdue_slots(p_due_before timestamptz, p_keep_from timestamptz)
RETURNS TABLE (oldest_at timestamptz, cause text, queue text, jobs bigint, newest_at timestamptz,
               pid int)
LANGUAGE plpgsql VOLATILE SET enable_seqscan = on SET synchronize_seqscans = off
SET max_parallel_workers_per_gather = 0 AS $$
DECLARE
    late awa.ring_slots;
BEGIN
    PERFORM awa.begin_ring_read();
    FOR late IN SELECT * FROM awa.ring_slots s WHERE awa.first_closure_at(s.slot) < p_due_before
    LOOP
        SELECT x.closed_at INTO oldest_at FROM awa.attempt_closures x
         WHERE x.slot = late.slot AND x.outcome = 'completed' LIMIT 1;
        IF oldest_at < p_due_before THEN
            RETURN QUERY SELECT oldest_at, c.* FROM awa.what_keeps_slot(late, p_keep_from) c;
        END IF;
    END LOOP;
END $$;

-- Returns the cause for one row of awa.overdue_slots.
-- bound: the sessions and their locks; the last page of the slot's closures
CREATE OR REPLACE FUNCTION awa.what_keeps_slot(
    p_slot awa.ring_slots, p_keep_from timestamptz,
    OUT cause text, OUT queue text, OUT jobs bigint, OUT newest_at timestamptz, OUT pid int)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    newer record;
BEGIN
    IF p_slot.slot = (SELECT g.current_slot FROM awa.ring g) THEN
        cause := 'open';
        SELECT b.queue, b.jobs INTO queue, jobs FROM awa.slot_backlogs b
         ORDER BY b.jobs DESC LIMIT 1;
        RETURN;
    END IF;
    SELECT 'snapshot', s.pid INTO cause, pid
      FROM awa.pinning_sessions(p_slot.retired_txid, p_slot.seen_at) s(pid) LIMIT 1;
    IF FOUND THEN RETURN; END IF;
    SELECT 'backlog', b.queue, b.jobs INTO cause, queue, jobs
      FROM awa.slot_backlogs b WHERE b.slot = p_slot.slot AND NOT b.is_worth_carrying;
    IF FOUND THEN RETURN; END IF;
    SELECT l.queue, x.closed_at INTO newer
      FROM awa.last_closure_since(p_slot.slot, '-infinity') x JOIN awa.lanes l USING (lane_id)
     WHERE x.closed_at > p_keep_from;
    -- A lock matters only if the leader has work in the slot: truncating it, or carrying its jobs.
    IF NOT FOUND OR NOT p_slot.is_clear THEN
        SELECT 'lock', s.pid INTO cause, pid FROM awa.locking_sessions() s(pid) LIMIT 1;
        IF FOUND THEN RETURN; END IF;
    END IF;
    cause := CASE WHEN newer.queue IS NULL THEN 'unknown' ELSE 'newer_jobs' END;
    queue := newer.queue;
    newest_at := newer.closed_at;
END $$;

-- Returns the sessions that have held a lock on a closed slot for longer than a prune waits, the
-- oldest first. Any such slot can stop a round of pruning.
-- bound: the server's locks, read twice; 50 ms
-- The start of another role's transaction may be hidden. Such a transaction counts only if it still
-- has its lock a moment later, which rules out the claims of workers, and it comes last.
CREATE OR REPLACE FUNCTION awa.locking_sessions() RETURNS SETOF int
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    prune_waits constant interval := '50 ms';
    hidden text[];
BEGIN
    IF NOT has_table_privilege('pg_locks', 'SELECT') THEN RETURN; END IF;
    hidden := ARRAY(SELECT t.id FROM awa.transactions_in_closed_slots() t WHERE t.is_hidden);
    IF hidden <> '{}' THEN
        PERFORM awa.pause_point('overdue.between_readings');
        PERFORM pg_sleep_for(prune_waits);
    END IF;
    RETURN QUERY
    SELECT t.pid FROM awa.transactions_in_closed_slots() t
     WHERE t.id = ANY (hidden) OR t.began_at < clock_timestamp() - prune_waits
     ORDER BY t.began_at;
END $$;

-- Returns the other transactions that have a lock on a closed slot, with their virtual IDs.
-- bound: the server's locks
CREATE OR REPLACE FUNCTION awa.transactions_in_closed_slots()
RETURNS TABLE (id text, pid int, began_at timestamptz, is_hidden boolean)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    closed_tables constant oid[] := ARRAY(
        SELECT format('awa.%s_%s', parent, s.slot)::regclass
          FROM awa.ring g JOIN awa.ring_slots s ON s.slot <> g.current_slot,
               unnest('{lane_claims,ready_entries,ready_tombstones,attempt_closures}'::text[])
               parent);
BEGIN
    RETURN QUERY
    SELECT DISTINCT l.virtualtransaction, l.pid, a.xact_start, a.state IS NULL
      FROM pg_locks l JOIN pg_database d ON d.oid = l.database
      LEFT JOIN pg_stat_activity a ON a.pid = l.pid
     WHERE d.datname = current_database() AND l.relation = ANY (closed_tables) AND l.granted
       AND l.pid IS DISTINCT FROM pg_backend_pid();
END $$;
