-- Returns the ranges of positions that no claim has taken: past the cursor, pending or late. Every
-- row from first_seq to below past_seq waits, unless it has a tombstone. An unused lane has no
-- range.
-- index: the indexes of awa.used_lanes, awa.lane_heads and awa.late_rows
-- bound: the heads of used lanes, and the late rows
-- params: lanes (null: all)
-- The low estimate keeps the planner from compiling the queries of awa.jobs (JIT).
CREATE OR REPLACE FUNCTION awa.lane_spans(p_lanes int[])
RETURNS TABLE (lane_id int, first_seq bigint, past_seq bigint, last_dead bigint)
LANGUAGE plpgsql STABLE SECURITY DEFINER ROWS 1
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off
SET enable_hashjoin = off SET enable_mergejoin = off AS $$
#variable_conflict use_column
BEGIN
    RETURN QUERY
    WITH heads AS MATERIALIZED (
        SELECT h.lane_id, h.cursor, h.seen, h.owed, h.last_dead, g.trusted_from
          FROM awa.lane_heads h CROSS JOIN awa.ring g
         WHERE h.lane_id = ANY (ARRAY(SELECT awa.used_lanes(p_lanes)))
    ), late AS (
        SELECT k.lane_id, range_agg(int8range(k.lane_seq, k.lane_seq + 1)) AS seqs
          FROM (SELECT array_agg(h.lane_id) AS lanes, array_agg(h.cursor) AS cursors,
                       array_agg(h.seen) AS seen, min(h.trusted_from) AS trusted_from
                  FROM heads h WHERE h.seen IS NOT NULL) g
         CROSS JOIN LATERAL awa.late_rows(g.lanes, g.cursors, g.seen, g.trusted_from) k
         GROUP BY k.lane_id
    )
    SELECT h.lane_id, h.cursor, 9223372036854775807, h.last_dead FROM heads h
    UNION ALL
    SELECT h.lane_id, lower(g), upper(g), h.last_dead
      FROM heads h CROSS JOIN LATERAL unnest(h.owed) g
    UNION ALL
    SELECT h.lane_id, lower(g), upper(g), h.last_dead
      FROM late l JOIN heads h ON h.lane_id = l.lane_id
     CROSS JOIN LATERAL unnest(l.seqs - h.owed) g;
END $$;

-- Returns the tombstone ranges that overlap a range of a lane, in the calling statement's snapshot.
-- index: ready_tombstones (lane_id, first_seq)
-- bound: the ranges that begin in it, and one more
CREATE OR REPLACE FUNCTION awa.dead_in_span(p_lane int, p_first bigint, p_past bigint)
    RETURNS int8multirange
LANGUAGE plpgsql STABLE SECURITY DEFINER
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
BEGIN
    RETURN (SELECT coalesce(range_agg(int8range(t.first_seq, t.last_seq + 1)), '{}')
              FROM (SELECT i.first_seq, i.last_seq FROM awa.ready_tombstones i
                     WHERE i.lane_id = p_lane AND i.first_seq >= p_first AND i.first_seq < p_past
                    UNION ALL
                    (SELECT b.first_seq, b.last_seq FROM awa.ready_tombstones b
                      WHERE b.lane_id = p_lane AND b.first_seq < p_first
                      ORDER BY b.first_seq DESC LIMIT 1)) t);
END $$;

-- Returns positions below the cursors that became visible after the cursor had passed, pending ones
-- included.
-- index: only ready_entries (lane_id, txid, lane_seq), which has the right order
-- bound: the rows of transactions that the newest claim of their lane didn't see
-- params: lanes with their cursors and the snapshots of their newest claims (arrays of equal
--         length), and the position from which txids can be trusted
-- One probe for each transaction that was running then, and all later ones. A transaction that
-- stays open for hours costs one probe. Without good statistics, the planner would read the lane's
-- history instead.
CREATE OR REPLACE FUNCTION awa.late_rows(p_lanes int[], p_cursors bigint[], p_seen pg_snapshot[],
                                         p_trusted bigint)
RETURNS TABLE (lane_id int, lane_seq bigint)
LANGUAGE plpgsql STABLE ROWS 10
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off
SET enable_sort = off
SET enable_incremental_sort = off SET enable_hashjoin = off SET enable_mergejoin = off AS $$
#variable_conflict use_column
BEGIN
    RETURN QUERY
    SELECT h.lane_id, k.lane_seq
      FROM unnest(p_lanes, p_cursors, p_seen) h(lane_id, cursor, seen)
     CROSS JOIN LATERAL pg_snapshot_xip(h.seen) x
     CROSS JOIN LATERAL (
           SELECT r.lane_seq FROM awa.ready_entries r
            WHERE r.lane_id = h.lane_id AND r.txid = x AND r.lane_seq < h.cursor
              AND r.lane_seq >= p_trusted
            ORDER BY r.lane_id, r.txid, r.lane_seq) k
    UNION ALL
    SELECT h.lane_id, k.lane_seq
      FROM unnest(p_lanes, p_cursors, p_seen) h(lane_id, cursor, seen)
     CROSS JOIN LATERAL (
           SELECT r.lane_seq FROM awa.ready_entries r
            WHERE r.lane_id = h.lane_id AND r.txid >= pg_snapshot_xmax(h.seen)
              AND r.lane_seq < h.cursor AND r.lane_seq >= p_trusted
            ORDER BY r.lane_id, r.txid, r.lane_seq) k;
END $$;
