-- Returns the ranges of positions in which jobs wait.
-- index: the indexes of awa.lane_spans; ready_tombstones (lane_id, first_seq)
-- bound: the lanes' heads, the tombstones past their cursors, and the late rows
-- params: lanes (null: all). The ranges don't overlap. Every row from first_seq to below past_seq
--         waits, except for the positions in `dead` (null: none).
-- Jobs wait past the cursor, as pending positions, or as late rows. Large tombstones, for example
-- of an operation that moved a whole lane, split the ranges, so that nobody reads the rows below
-- them. Small ones are listed in `dead`, because another range would cost more. STABLE: everything
-- is read in the calling statement's snapshot. It is a function because that keeps its plan for the
-- session.
CREATE OR REPLACE FUNCTION awa.lane_stretches(p_lanes int[] DEFAULT NULL)
RETURNS TABLE (lane_id int, first_seq bigint, past_seq bigint, dead int8multirange)
LANGUAGE plpgsql STABLE ROWS 100
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off
SET enable_hashjoin = off SET enable_mergejoin = off AS $$
#variable_conflict use_column
DECLARE
    small_max constant bigint := 50;  -- positions
BEGIN
    RETURN QUERY
    WITH fenced AS MATERIALIZED (
        SELECT s.lane_id, int8multirange(int8range(s.first_seq, s.past_seq)) AS seqs, d.large,
               d.small
          FROM awa.lane_spans(p_lanes) s CROSS JOIN LATERAL (
               SELECT range_agg(int8range(t.first_seq,
                                          t.last_seq + 1)) FILTER (WHERE t.last_seq - t.first_seq
                                              >= small_max) AS large,
                      count(*) FILTER (WHERE t.last_seq - t.first_seq < small_max) AS small
                 FROM (SELECT i.first_seq, i.last_seq FROM awa.ready_tombstones i
                        WHERE i.lane_id = s.lane_id AND i.first_seq >= s.first_seq
                          AND i.first_seq < s.past_seq
                       UNION ALL
                       (SELECT b.first_seq, b.last_seq FROM awa.ready_tombstones b
                         WHERE b.lane_id = s.lane_id AND b.first_seq < s.first_seq
                         ORDER BY b.first_seq DESC LIMIT 1)) t
                WHERE s.last_dead >= s.first_seq) d
    )
    SELECT f.lane_id, lower(g), upper(g),
           CASE WHEN f.small > 0 THEN awa.dead_in_span(f.lane_id, lower(g), upper(g)) END
      FROM fenced f CROSS JOIN LATERAL unnest(CASE WHEN f.large IS NULL THEN f.seqs
                                              ELSE f.seqs - f.large END) g;
END $$;
