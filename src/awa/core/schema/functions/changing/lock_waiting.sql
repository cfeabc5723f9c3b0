-- Locks the waiting jobs of a set (available, scheduled, retryable, waiting_external) and returns
-- those that still wait. The caller then changes them with awa.relocate or awa.cancel_waiting.
-- index: the indexes of awa.lock_waiting_set; lanes and deferred_jobs primary keys
-- bound: the given rows
-- params: job ids, and where each was last seen (arrays of equal length; null: found by id)
CREATE OR REPLACE FUNCTION awa.lock_waiting(
    p_ids bigint[], p_lanes int[] DEFAULT NULL, p_seqs bigint[] DEFAULT NULL,
    p_slots smallint[] DEFAULT NULL)
RETURNS TABLE (job_id bigint, place text, lane_id int, lane_seq bigint, slot smallint, queue text,
               priority smallint)
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
#variable_conflict use_column
DECLARE
    k record;
BEGIN
    SELECT * INTO k FROM awa.lock_waiting_set(p_ids, p_lanes, p_seqs, p_slots);
    RETURN QUERY
    SELECT u.job_id, 'ready', u.lane_id, u.lane_seq, u.slot, l.queue, l.priority
      FROM unnest(k.ids, k.lanes, k.seqs, k.slots) u(job_id, lane_id, lane_seq, slot)
      JOIN awa.lanes l ON l.lane_id = u.lane_id
    UNION ALL
    SELECT u.job_id, 'deferred', NULL, NULL, NULL, d.queue, d.priority
      FROM unnest(k.ids, k.lanes) u(job_id, lane_id)
      JOIN awa.deferred_jobs d ON d.job_id = u.job_id
     WHERE u.lane_id IS NULL;
END $$;

-- As awa.lock_waiting, but returns arrays: the locked waiting jobs (null positions: deferred) and
-- the remaining ids.
-- index: ready_entries (lane_id, lane_seq) by hint; the indexes of awa.lock_waiting_by_id otherwise
-- bound: the given rows; rows locked by others are left out
-- Claim heads and tombstones are read in a new statement after the row locks, because the snapshot
-- that found the rows doesn't show a claim or move that was committed during the wait.
CREATE OR REPLACE FUNCTION awa.lock_waiting_set(
    p_ids bigint[], p_lanes int[] DEFAULT NULL, p_seqs bigint[] DEFAULT NULL,
    p_slots smallint[] DEFAULT NULL,
    OUT ids bigint[], OUT lanes int[], OUT seqs bigint[], OUT slots smallint[], OUT rest bigint[])
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off
SET enable_hashjoin = off SET enable_mergejoin = off AS $$
#variable_conflict use_column
DECLARE
    never_moved constant boolean := p_seqs = p_ids;
    txids xid8[];
    by_id record;
BEGIN
    PERFORM awa.require_read_committed();
    PERFORM awa.begin_ring_read();
    ids := '{}'; lanes := '{}'; seqs := '{}'; slots := '{}'; rest := p_ids;
    IF cardinality(array_remove(p_lanes, NULL)) > 0 THEN
        SELECT array_agg(k.job_id), array_agg(k.lane_id), array_agg(k.lane_seq), array_agg(k.slot),
               array_agg(k.txid)
          INTO ids, lanes, seqs, slots, txids
          FROM awa.spans_of(p_lanes, p_seqs, p_slots) g
         CROSS JOIN LATERAL (SELECT r.* FROM awa.lane_candidates r
                              WHERE r.slot = g.slot AND r.lane_id = g.lane_id
                                AND r.lane_seq BETWEEN g.first_seq AND g.last_seq
                                AND (g.wanted IS NULL OR r.lane_seq <@ g.wanted)
                              ORDER BY r.lane_seq FOR UPDATE SKIP LOCKED OFFSET 0) k
         -- Not a join, because hash joins are disabled here
         WHERE (never_moved AND k.job_id = k.lane_seq)
            OR (k.job_id IN (SELECT unnest(p_ids))) IS TRUE;
        PERFORM awa.pause_point('change.after_locks');
        SELECT w.* INTO ids, lanes, seqs, slots
          FROM awa.still_waiting(ids, lanes, seqs, slots, txids) w;
        rest := CASE WHEN cardinality(ids) = cardinality(p_ids) THEN '{}'
                     ELSE ARRAY(SELECT unnest(p_ids) EXCEPT SELECT unnest(ids)) END;
    END IF;
    -- Jobs that are no longer at their last known position are looked up by id.
    IF cardinality(rest) > 0 THEN
        SELECT coalesce(array_agg(k.job_id), '{}') AS ids,
               coalesce(array_agg(k.lane_id), '{}') AS lanes,
               coalesce(array_agg(k.lane_seq), '{}') AS seqs,
               coalesce(array_agg(k.slot), '{}') AS slots
          INTO by_id FROM awa.lock_waiting_by_id(rest) k;
        ids := ids || by_id.ids; lanes := lanes || by_id.lanes; seqs := seqs || by_id.seqs;
            slots := slots || by_id.slots;
        rest := CASE WHEN by_id.ids = rest THEN '{}'
                     ELSE ARRAY(SELECT unnest(rest) EXCEPT SELECT unnest(by_id.ids) ORDER BY 1) END;
    END IF;
END $$;

-- As awa.lock_waiting_set, without hints. Deferred rows come first: a job that is promoted in
-- between is then found in its lane.
-- index: deferred_jobs primary key, ready_entries (job_id)
-- bound: the given rows
CREATE OR REPLACE FUNCTION awa.lock_waiting_by_id(p_ids bigint[])
RETURNS TABLE (job_id bigint, lane_id int, lane_seq bigint, slot smallint)
LANGUAGE plpgsql VOLATILE AS $$
#variable_conflict use_column
DECLARE
    deferred bigint[];
    locked record;
BEGIN
    SELECT array_agg(k.job_id) INTO deferred
      FROM (SELECT d.job_id FROM awa.deferred_jobs d WHERE d.job_id = ANY (p_ids)
             ORDER BY d.job_id FOR UPDATE SKIP LOCKED) k;
    RETURN QUERY SELECT d, NULL::int, NULL::bigint, NULL::smallint FROM unnest(deferred) d;
    PERFORM awa.pause_point('change.after_deferred');
    IF cardinality(deferred) = cardinality(p_ids) THEN
        PERFORM awa.pause_point('change.after_locks');
        RETURN;
    END IF;
    -- Only the newest ready row of a job can be live. It is read by id alone: with outdated
    -- statistics, a join or a search by position would read all waiting jobs.
    SELECT array_agg(k.job_id) AS ids, array_agg(k.lane_id) AS lanes, array_agg(k.lane_seq) AS seqs,
           array_agg(k.slot) AS slots, array_agg(k.txid) AS txids INTO locked
      FROM (SELECT r.job_id, r.lane_id, r.lane_seq, r.slot, r.txid
              FROM (SELECT unnest(p_ids) AS id EXCEPT SELECT unnest(deferred)) u
              CROSS JOIN LATERAL (SELECT max(e.lane_seq) AS newest FROM awa.ready_entries e
                                   WHERE e.job_id = u.id) n
              CROSS JOIN LATERAL (SELECT r.* FROM awa.lane_candidates r
                                   WHERE r.job_id = u.id AND r.lane_seq + 0 = n.newest
                                     FOR UPDATE SKIP LOCKED OFFSET 0) r
             ORDER BY r.lane_id, r.lane_seq) k;
    PERFORM awa.pause_point('change.after_locks');
    RETURN QUERY SELECT u.* FROM awa.still_waiting(locked.ids, locked.lanes, locked.seqs,
                                                   locked.slots, locked.txids) w,
                                 unnest(w.ids, w.lanes, w.seqs, w.slots) u;
END $$;
