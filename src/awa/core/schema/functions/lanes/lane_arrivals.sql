-- Returns the given lanes that have a job beyond a position that a snapshot doesn't show.
-- index: ready_entries (lane_id, txid, lane_seq)
-- bound: for each lane, one probe, and one for each transaction that has ended since the snapshot
CREATE OR REPLACE FUNCTION awa.lanes_with_arrivals(p_lanes int[], p_after bigint, p_seen pg_snapshot)
RETURNS SETOF int
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off
SET enable_sort = off SET enable_incremental_sort = off AS $$
DECLARE
    ended constant xid8[] := ARRAY(SELECT running FROM pg_snapshot_xip(p_seen) running
                                    WHERE pg_visible_in_snapshot(running, pg_current_snapshot()));
BEGIN
    RETURN QUERY
    SELECT lane.id FROM unnest(p_lanes) lane(id)
     WHERE (SELECT true FROM awa.ready_entries job
             WHERE job.lane_id = lane.id AND job.txid >= pg_snapshot_xmax(p_seen)
               AND job.lane_seq > p_after
             ORDER BY job.txid, job.lane_seq LIMIT 1)
        OR EXISTS (SELECT FROM unnest(ended) enqueue(txid) CROSS JOIN LATERAL (
                       SELECT FROM awa.ready_entries job
                        WHERE job.lane_id = lane.id AND job.txid = enqueue.txid LIMIT 1) job);
END $$;

-- Reads the first unclaimed rows of each lane, like awa.read_kinds but for many lanes at once.
-- Returns their number, the position at which to continue, and the kinds of their jobs.
-- index: the indexes of awa.lane_spans and awa.read_kinds
-- bound: p_limit rows of each lane
CREATE OR REPLACE FUNCTION awa.front_kinds(p_lanes int[], p_limit int)
RETURNS TABLE (lane_id int, walked int, next_seq bigint, kinds text[])
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
#variable_conflict use_column
BEGIN
    RETURN QUERY
    WITH fronts AS MATERIALIZED (
        SELECT span.lane_id, range_agg(int8range(span.first_seq, span.past_seq)) AS seqs,
               bool_or(span.last_dead >= span.first_seq) AS has_tombstones
          FROM awa.lane_spans(p_lanes) span GROUP BY span.lane_id
    )
    SELECT front.lane_id, page.*
      FROM fronts front CROSS JOIN LATERAL (
           SELECT count(*)::int, max(job.lane_seq) + 1, array_agg(DISTINCT job.kind)
             FROM (SELECT entry.* FROM unnest(front.seqs) span CROSS JOIN LATERAL (
                       SELECT entry.lane_seq, entry.kind FROM awa.ready_entries entry
                        WHERE entry.lane_id = front.lane_id
                          AND entry.lane_seq >= lower(span) AND entry.lane_seq < upper(span)
                        ORDER BY entry.lane_seq LIMIT p_limit) entry
                    LIMIT p_limit) job) page
     WHERE NOT front.has_tombstones
    UNION ALL
    SELECT front.lane_id, page.walked, page.next_seq, page.other_kinds
      FROM fronts front, awa.read_kinds(front.lane_id, '{}', 0, p_limit) page
     WHERE front.has_tombstones;
END $$;
