-- As awa.relocate, for the usual backlog: jobs of one lane that have never left it, and whose
-- unique keys don't matter. Returns one row with their new positions, in the order of p_ids, and
-- the values that they share. For any other set it changes nothing and returns no row.
-- moves: available -> available (in another lane)
-- index: ready_entries (lane_id, lane_seq)
-- bound: the given rows
-- params: as awa.relocate; p_ids is sorted
-- A bulk operation records this one row in much less time than a row for each job.
CREATE OR REPLACE FUNCTION awa.relocate_alike(
    p_ids bigint[], p_lanes int[], p_seqs bigint[], p_slots smallint[], p_queue text,
    p_priority int)
RETURNS TABLE (seqs bigint[], lane_id int, slot smallint, before jsonb)
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
#variable_conflict use_column
DECLARE
    own_txid constant xid8 := pg_current_xact_id();
    moves awa.move_plan;
    placed awa.new_places;
BEGIN
    PERFORM awa.require_read_committed();
    -- A job's first position is its id, so these jobs have no origin stamps from an earlier move.
    IF (p_seqs = p_ids AND p_lanes[1] = ALL (p_lanes)) IS NOT TRUE THEN
        RETURN;
    END IF;
    moves := awa.plan_lane_moves(p_lanes[1:1], p_queue, p_priority);
    -- The jobs share a result only if they all go to one lane and keep their shard.
    IF (cardinality(moves.targets) = 1 AND moves.shards[1] = 0) IS NOT TRUE THEN
        RETURN;
    END IF;
    -- A unique key may be taken in the new queue, which awa.relocate has to check for each job.
    IF p_queue IS NOT NULL AND EXISTS (
        SELECT FROM awa.spans_of(p_lanes, p_seqs, p_slots) g
         CROSS JOIN LATERAL (SELECT FROM awa.ready_entries e
                              WHERE e.slot = g.slot AND e.lane_id = g.lane_id
                                AND e.lane_seq BETWEEN g.first_seq AND g.last_seq
                                AND (g.wanted IS NULL OR e.lane_seq <@ g.wanted)
                                AND e.unique_key IS NOT NULL
                              ORDER BY e.lane_seq OFFSET 0) r) THEN
        RETURN;
    END IF;
    placed := awa.relocate_ready(own_txid, p_lanes, p_seqs, p_slots, moves, NULL);
    PERFORM awa.announce_jobs(l.queue) FROM awa.lanes l WHERE l.lane_id = moves.targets[1];
    RETURN QUERY
    SELECT CASE WHEN placed.ids = p_ids THEN placed.seqs
                ELSE ARRAY(SELECT u.seq FROM unnest(placed.ids, placed.seqs) u(id, seq)
                            ORDER BY u.id) END,
           moves.targets[1], placed.slot, moves.befores[1];
END $$;
