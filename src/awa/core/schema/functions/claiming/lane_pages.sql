-- Returns the first rows among some unclaimed positions of a lane, in order. The readers of held
-- jobs and of a worker's kinds share it. It is inlined, so only the columns in use are read.
-- index: ready_entries (lane_id, lane_seq)
-- bound: p_limit rows
-- params: the lane; positions from awa.unclaimed_among or awa.unclaimed_spans; the limit
-- Some of the jobs may have left the lane: see awa.dead_between.
CREATE OR REPLACE FUNCTION awa.lane_page(p_lane int, p_spans int8multirange, p_limit int)
RETURNS TABLE (lane_seq bigint, job_id bigint, kind text, tags text[], args json, metadata jsonb)
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT entry.lane_seq, entry.job_id, entry.kind, entry.tags, entry.args, entry.metadata
      FROM unnest(p_spans) span CROSS JOIN LATERAL (
           SELECT stored.lane_seq, stored.job_id, stored.kind, stored.tags, stored.args,
                  stored.metadata
             FROM awa.lane_rows stored
            WHERE stored.lane_id = p_lane AND stored.unclaimed
              AND stored.lane_seq >= lower(span) AND stored.lane_seq < upper(span)
            ORDER BY stored.lane_seq LIMIT p_limit) entry
     LIMIT p_limit;
END;
