-- Returns the given lanes that have a job beyond a position that a snapshot doesn't show.
-- index: ready_entries_waiting
-- bound: the waiting jobs beyond that position
CREATE OR REPLACE FUNCTION awa.lanes_with_arrivals(p_lanes int[], p_after bigint, p_seen pg_snapshot)
RETURNS SETOF int
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
BEGIN
    RETURN QUERY
    SELECT lane.id FROM unnest(p_lanes) lane(id)
     WHERE (SELECT true FROM awa.ready_entries job
             WHERE job.lane_id = lane.id AND job.claim_id IS NULL AND job.lane_seq > p_after
               AND NOT pg_visible_in_snapshot(job.txid, p_seen)
             ORDER BY job.lane_seq DESC LIMIT 1);
END $$;

-- Returns all positions of these lanes. Only each row knows whether it was claimed.
CREATE OR REPLACE FUNCTION awa.unclaimed_spans(p_lanes int[])
RETURNS TABLE (lane_id int, seqs int8multirange, has_tombstones boolean)
LANGUAGE sql IMMUTABLE ROWS 10 AS $$
    SELECT unnest(p_lanes), '{[0,9223372036854775807)}'::int8multirange, false;
$$;
