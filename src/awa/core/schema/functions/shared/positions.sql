-- Returns the number of positions in a multirange.
CREATE OR REPLACE FUNCTION awa.positions_in(p_ranges int8multirange) RETURNS bigint
LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    IF p_ranges @> range_merge(p_ranges) THEN  -- a single range needs no query
        RETURN coalesce(upper(p_ranges) - lower(p_ranges), 0);
    END IF;
    RETURN (SELECT coalesce(sum(upper(g) - lower(g)), 0) FROM unnest(p_ranges) g);
END $$;

-- Returns a copy of stored positions. Many ranges are stored compressed, and would otherwise be
-- decompressed for each row that is compared with them. Call it where it is evaluated only once.
CREATE OR REPLACE FUNCTION awa.in_memory(p_ranges int8multirange) RETURNS int8multirange
LANGUAGE sql IMMUTABLE RETURN p_ranges * '{(,)}';

-- Returns positions as ranges to read, one for each run of consecutive positions.
-- params: arrays of equal length: lane (null: left out), position, slot
-- Use it instead of `lane_seq = ANY (...)`. With outdated statistics, PostgreSQL 15 reads the whole
-- lane for that condition. Sorting each range by position makes the planner choose the right index.
CREATE OR REPLACE FUNCTION awa.ranges_of(p_lanes int[], p_seqs bigint[], p_slots smallint[])
RETURNS TABLE (slot smallint, lane_id int, first_seq bigint, last_seq bigint)
LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
    last constant bigint := p_seqs[1] + cardinality(p_seqs) - 1;
BEGIN
    IF last IS NOT NULL AND p_lanes[1] = ALL (p_lanes) AND p_slots[1] = ALL (p_slots)
       AND p_seqs = ARRAY(SELECT generate_series(p_seqs[1], last)) THEN
        RETURN QUERY SELECT p_slots[1], p_lanes[1], p_seqs[1], last;
    ELSIF cardinality(array_remove(p_lanes, NULL)) > 0 THEN
        RETURN QUERY
        SELECT k.slot, k.lane_id, lower(k.run), upper(k.run) - 1
          FROM (SELECT u.slot, u.lane_id, unnest(range_agg(int8range(u.seq, u.seq + 1))) AS run
                  FROM (SELECT unnest(p_lanes), unnest(p_seqs), unnest(p_slots))
                      u(lane_id, seq, slot)
                 WHERE u.lane_id IS NOT NULL AND u.seq IS NOT NULL GROUP BY 1, 2 ORDER BY 1, 2) k;
    END IF;
END $$;

-- Returns whether the wanted positions are so close together that reading their whole range is
-- faster than looking up each one.
CREATE OR REPLACE FUNCTION awa.is_dense(p_first bigint, p_last bigint, p_wanted bigint)
RETURNS boolean LANGUAGE sql IMMUTABLE
    RETURN p_last - p_first < 16 * p_wanted;

-- Returns one range that covers these positions if they are dense, and otherwise the positions.
CREATE OR REPLACE FUNCTION awa.merge_if_dense(p_seqs int8multirange) RETURNS int8multirange
LANGUAGE sql IMMUTABLE
    RETURN CASE WHEN awa.is_dense(lower(p_seqs), upper(p_seqs), awa.positions_in(p_seqs))
                THEN int8multirange(range_merge(p_seqs)) ELSE p_seqs END;

-- As awa.ranges_of, but positions that lie close together share a range, such as the positions of
-- one tenant among a few. Keep only its rows with `wanted IS NULL OR lane_seq <@ wanted`. The
-- ranges of different lanes and slots may overlap.
CREATE OR REPLACE FUNCTION awa.spans_of(p_lanes int[], p_seqs bigint[], p_slots smallint[])
RETURNS TABLE (slot smallint, lane_id int, first_seq bigint, last_seq bigint, wanted int8multirange)
LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    IF p_seqs[cardinality(p_seqs)] - p_seqs[1] + 1 = cardinality(p_seqs) THEN  -- probably no gaps
        RETURN QUERY
        SELECT g.*, NULL::int8multirange FROM awa.ranges_of(p_lanes, p_seqs, p_slots) g;
    ELSIF cardinality(array_remove(p_lanes, NULL)) > 0 THEN
        RETURN QUERY
        SELECT k.slot, k.lane_id, lower(s.span), upper(s.span) - 1, s.wanted
          FROM (SELECT u.slot, u.lane_id, range_agg(int8range(u.seq, u.seq + 1)) AS runs,
                       awa.is_dense(min(u.seq), max(u.seq), count(*)) AS is_dense
                  FROM (SELECT unnest(p_lanes), unnest(p_seqs), unnest(p_slots))
                      u(lane_id, seq, slot)
                 WHERE u.lane_id IS NOT NULL AND u.seq IS NOT NULL GROUP BY 1, 2 ORDER BY 1, 2) k
         CROSS JOIN LATERAL (SELECT range_merge(k.runs), k.runs WHERE k.is_dense
                             UNION ALL
                             SELECT unnest(k.runs), NULL WHERE NOT k.is_dense) s(span, wanted);
    END IF;
END $$;

-- Returns the jobs whose lane is null.
-- Read their deferred rows with `job_id = ANY (...) ORDER BY job_id`. That is much faster than a
-- look-up for each, and the order makes the planner choose the primary key with any statistics.
CREATE OR REPLACE FUNCTION awa.outside_lanes(p_ids bigint[], p_lanes int[]) RETURNS bigint[]
LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    IF p_lanes IS NOT NULL AND array_position(p_lanes, NULL) IS NULL THEN RETURN '{}'; END IF;
    IF cardinality(array_remove(p_lanes, NULL)) = 0 THEN RETURN p_ids; END IF;
    RETURN ARRAY(SELECT u.id FROM unnest(p_ids, p_lanes) u(id, lane_id) WHERE u.lane_id IS NULL);
END $$;

-- Removes the jobs p_omit from arrays of equal length: job, lane, position and slot.
CREATE OR REPLACE FUNCTION awa.without_jobs(
    INOUT ids bigint[], INOUT lanes int[], INOUT seqs bigint[], INOUT slots smallint[],
    p_omit bigint[])
LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    IF p_omit = ids THEN
        ids := '{}'; lanes := '{}'; seqs := '{}'; slots := '{}';
    ELSIF cardinality(p_omit) > 0 THEN
        SELECT coalesce(array_agg(u.id), '{}'), coalesce(array_agg(u.lane), '{}'),
               coalesce(array_agg(u.seq), '{}'), coalesce(array_agg(u.slot), '{}')
          INTO ids, lanes, seqs, slots
          FROM (SELECT unnest(ids), unnest(lanes), unnest(seqs), unnest(slots))
              u(id, lane, seq, slot)
         WHERE u.id NOT IN (SELECT unnest(p_omit));
    END IF;
END $$;
