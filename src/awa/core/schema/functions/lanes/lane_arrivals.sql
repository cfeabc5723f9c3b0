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

-- Returns the positions that no claim has taken, for each of these lanes that has rows.
-- index: the indexes of awa.lane_spans
CREATE OR REPLACE FUNCTION awa.unclaimed_spans(p_lanes int[])
RETURNS TABLE (lane_id int, seqs int8multirange, has_tombstones boolean)
LANGUAGE plpgsql STABLE ROWS 10 AS $$
BEGIN
    RETURN QUERY
    SELECT span.lane_id, range_agg(int8range(span.first_seq, span.past_seq)),
           bool_or(span.last_dead >= span.first_seq) IS TRUE
      FROM awa.lane_spans(p_lanes) span GROUP BY span.lane_id;
END $$;
