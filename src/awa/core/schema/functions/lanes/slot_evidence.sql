-- Returns the positions of a slot's waiting and running jobs: neither tombstoned nor closed.
-- bound: p_limit results; reads the slot
-- VOLATILE, so that it takes a new snapshot.

CREATE OR REPLACE FUNCTION awa.live_positions(p_slot int, p_limit int) RETURNS bigint[]
LANGUAGE plpgsql VOLATILE SET enable_nestloop = off AS $$
DECLARE
    live bigint[];
BEGIN
    SELECT coalesce(array_agg(k.lane_seq), '{}') INTO live
      FROM (SELECT r.lane_seq FROM awa.ready_entries r WHERE r.slot = p_slot
            EXCEPT ALL
            (SELECT s FROM awa.attempt_closures x, unnest(x.seqs) g,
                    generate_series(lower(g), upper(g) - 1) s WHERE x.slot = p_slot
             UNION ALL
             SELECT s FROM awa.ready_tombstones t, generate_series(t.first_seq, t.last_seq) s
              WHERE t.slot = p_slot)
            LIMIT p_limit) k;
    RETURN live;
END $$;

-- Returns the number of a slot's waiting and running jobs.
-- bound: reads the slot
CREATE OR REPLACE FUNCTION awa.live_count(p_slot int) RETURNS bigint
LANGUAGE sql VOLATILE AS $$
    SELECT (SELECT count(*) FROM awa.ready_entries r WHERE r.slot = p_slot)
         - (SELECT coalesce(sum(x.jobs), 0) FROM awa.attempt_closures x WHERE x.slot = p_slot)
         - (SELECT coalesce(sum(t.last_seq - t.first_seq + 1), 0) FROM awa.ready_tombstones t
             WHERE t.slot = p_slot);
$$;

-- Returns when the first attempt on one of the slot's rows ended, or null.
-- bound: one row, because closures are appended
CREATE OR REPLACE FUNCTION awa.first_closure_at(p_slot int) RETURNS timestamptz
LANGUAGE plpgsql STABLE SET enable_seqscan = on SET synchronize_seqscans = off
SET max_parallel_workers_per_gather = 0 SET enable_indexscan = off SET enable_bitmapscan = off AS $$
BEGIN
    RETURN (SELECT x.closed_at FROM awa.attempt_closures x WHERE x.slot = p_slot LIMIT 1);
END $$;

-- Returns the slot's last closure if it is after this time, or nulls. Times in the future are from
-- before the clock was set back, and would keep the slot until then.
-- bound: the slot's closures, backwards in growing steps until one is found
-- Closures are appended, so a scan from the start would pass all expired ones in each check.
CREATE OR REPLACE FUNCTION awa.last_closure_since(
    p_slot int, p_since timestamptz, OUT closed_at timestamptz, OUT lane_id int)
LANGUAGE plpgsql VOLATILE SET plan_cache_mode = force_custom_plan SET enable_seqscan = off AS $$
DECLARE
    first_page bigint := pg_relation_size(('awa.attempt_closures_' || p_slot)::regclass)
                         / current_setting('block_size')::bigint;
    step_pages bigint := 1;
    first_row tid;
    past_row tid := '(4294967295,0)';
BEGIN
    LOOP
        first_page := greatest(0, first_page - step_pages);
        first_row := format('(%s,0)', first_page);
        SELECT x.closed_at, x.lane_id INTO closed_at, lane_id FROM awa.attempt_closures x
         WHERE x.slot = p_slot AND x.ctid >= first_row AND x.ctid < past_row
           AND x.closed_at > p_since AND x.closed_at < clock_timestamp() + interval '1 minute'
         ORDER BY x.closed_at DESC LIMIT 1;
        EXIT WHEN FOUND OR first_page = 0;
        past_row := first_row;
        step_pages := step_pages * 4;
    END LOOP;
END $$;

-- Returns whether an attempt on one of the slot's rows ended after this time.
CREATE OR REPLACE FUNCTION awa.has_closures_since(p_slot int, p_since timestamptz) RETURNS boolean
LANGUAGE sql VOLATILE RETURN (awa.last_closure_since(p_slot, p_since)).closed_at IS NOT NULL;

-- As awa.has_closures_since, for the claims of some positions of the slot.
-- index: lane_claims gist (seqs), attempt_closures (lane_id, claim_no)
-- bound: the given positions, because the caller's exclusive lock blocks all claims
CREATE OR REPLACE FUNCTION awa.has_closures_at(p_slot int, p_seqs bigint[], p_since timestamptz)
    RETURNS boolean
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off SET enable_bitmapscan = off AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM (SELECT DISTINCT k.* FROM unnest(p_seqs) u(seq) CROSS JOIN LATERAL (
                            SELECT c.lane_id, c.claim_no FROM awa.lane_claims c
                             WHERE c.slot = p_slot AND c.jobs > 0 AND c.seqs @> u.seq OFFSET 0) k) c
         CROSS JOIN LATERAL (SELECT x.closed_at FROM awa.attempt_closures x
                              WHERE x.slot = p_slot AND x.lane_id = c.lane_id
                                AND x.claim_no = c.claim_no OFFSET 0) x
         WHERE x.closed_at > p_since AND x.closed_at < clock_timestamp() + interval '1 minute');
END $$;

-- Returns whether the slot has rows that the snapshot doesn't show.
-- index: ready_entries (lane_id, txid, lane_seq)
-- bound: one probe per lane, and one per transaction that was running at the snapshot
-- A range scan from the oldest running transaction id could read the whole slot. ORDER BY, with
-- sorting turned off, makes the planner choose this index.
CREATE OR REPLACE FUNCTION awa.has_newer_rows(p_slot int, p_seen pg_snapshot) RETURNS boolean
LANGUAGE sql VOLATILE
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off
SET enable_incremental_sort = off AS $$
    WITH trusted AS MATERIALIZED (
        SELECT g.trusted_from FROM awa.ring g
    )
    SELECT EXISTS (SELECT FROM awa.lanes l CROSS JOIN trusted g CROSS JOIN LATERAL (
        SELECT FROM awa.ready_entries r
         WHERE r.slot = p_slot AND r.lane_id = l.lane_id AND r.txid >= pg_snapshot_xmax(p_seen)
           AND r.lane_seq >= g.trusted_from
         ORDER BY r.txid LIMIT 1) later)
        OR EXISTS (SELECT FROM awa.lanes l CROSS JOIN trusted g CROSS JOIN pg_snapshot_xip(p_seen) x
                    CROSS JOIN LATERAL (
        SELECT FROM awa.ready_entries r
         WHERE r.slot = p_slot AND r.lane_id = l.lane_id AND r.txid >= x AND r.txid <= x
           AND r.lane_seq >= g.trusted_from
         ORDER BY r.txid LIMIT 1) running);
$$;

-- Returns lanes whose head is only in this slot.
-- index: lane_claims (lane_id, claim_no)
-- bound: p_limit results; two probes per lane
CREATE OR REPLACE FUNCTION awa.lanes_headed_in(p_slot int, p_limit int) RETURNS int[]
LANGUAGE sql VOLATILE
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_hashjoin = off
SET enable_mergejoin = off AS $$
    SELECT coalesce(array_agg(k.lane_id ORDER BY k.lane_id), '{}')
      FROM (SELECT l.lane_id
              FROM awa.lanes l
             CROSS JOIN LATERAL (SELECT c.claim_no FROM awa.lane_claims c WHERE c.slot = p_slot
                                    AND c.lane_id = l.lane_id
                                  ORDER BY c.claim_no DESC LIMIT 1) h
             WHERE NOT EXISTS (SELECT FROM awa.lane_claims o
                                WHERE o.lane_id = l.lane_id AND o.claim_no >= h.claim_no
                                  AND o.slot <> p_slot)
             ORDER BY l.lane_id LIMIT p_limit) k;
$$;

-- Returns the sessions that may still use a snapshot that doesn't show a transaction.
-- bound: the sessions
-- params: the transaction, and a time at which it was known to be committed. Later snapshots show
--         it, whatever older transactions they list.
-- Only members of pg_read_all_stats see the type of other roles' sessions, and when they began. An
-- unknown start counts as old. Autovacuum has no user, and a standby has no database. A standby with
-- a replication slot reports its snapshots there.
CREATE OR REPLACE FUNCTION awa.pinning_sessions(p_txid xid8, p_seen_at timestamptz)
    RETURNS SETOF int
LANGUAGE sql VOLATILE AS $$
    SELECT a.pid FROM pg_stat_activity a
     WHERE a.backend_xmin IS NOT NULL AND a.pid <> pg_backend_pid()
       AND a.usesysid IS NOT NULL AND (a.datid IS NULL OR a.datname = current_database())
       AND age(a.backend_xmin) >= age(p_txid::xid)
       AND coalesce(a.xact_start, '-infinity') <= p_seen_at
    UNION ALL
    SELECT s.active_pid FROM pg_replication_slots s
     WHERE s.active AND age(s.xmin) >= age(p_txid::xid);
$$;

-- Returns whether there is such a session.
CREATE OR REPLACE FUNCTION awa.is_pinned(p_txid xid8, p_seen_at timestamptz) RETURNS boolean
LANGUAGE sql VOLATILE RETURN EXISTS (SELECT FROM awa.pinning_sessions(p_txid, p_seen_at));
