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

-- Reads the first waiting jobs of each lane, like awa.read_kinds but for many lanes at once.
-- Returns their number, the position at which to continue, and their kinds.
-- index: ready_entries_waiting
-- bound: p_limit jobs of each lane
CREATE OR REPLACE FUNCTION awa.front_kinds(p_lanes int[], p_limit int)
RETURNS TABLE (lane_id int, walked int, next_seq bigint, kinds text[])
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
BEGIN
    RETURN QUERY
    SELECT lane.id, page.*
      FROM unnest(p_lanes) lane(id) CROSS JOIN LATERAL (
           SELECT count(*)::int, max(job.lane_seq) + 1, array_agg(DISTINCT job.kind)
             FROM (SELECT entry.lane_seq, entry.kind FROM awa.ready_entries entry
                    WHERE entry.lane_id = lane.id AND entry.claim_id IS NULL
                    ORDER BY entry.lane_seq LIMIT p_limit) job) page;
END $$;
