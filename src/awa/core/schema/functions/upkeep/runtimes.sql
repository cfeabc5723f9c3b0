-- Records a runtime's heartbeat, and returns the attempts that it no longer owns.
-- index: runtimes primary key, lane_claims (lane_id, claim_no), attempt_closures (lane_id,
--        claim_no)
-- bound: the given attempts, which are older than a few seconds
-- params: runtime; open_since (everything claimed before is closed, or among the attempts given now
--         or earlier); arrays of older open attempts: lane, claim_no, lane_seq, progress (a JSON
--         object, or null if unchanged) and changes of the job's metadata (a JSON object, or null);
--         holds_no_others (attempts from before open_since that aren't given now are stranded).
--         Returns alive (false: the runtime was declared dead and must drop everything), the
--         database's time, and the positions that it no longer owns.
CREATE OR REPLACE FUNCTION awa.heartbeat(
    p_runtime uuid, p_open_since timestamptz, p_lanes int[], p_claim_nos bigint[], p_seqs bigint[],
    p_progress jsonb[] DEFAULT NULL, p_metadata jsonb[] DEFAULT NULL,
    p_holds_no_others boolean DEFAULT false, OUT alive boolean, OUT db_now timestamptz, OUT lost bigint[])
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off AS $$
DECLARE
    -- One set for all look-ups, because comparing each claim with each attempt is quadratic
    owned int8multirange;
BEGIN
    PERFORM awa.require_read_committed();
    db_now := clock_timestamp();
    lost := '{}';
    UPDATE awa.runtimes r SET heartbeat_at = db_now, silent_since = NULL,
        open_since = coalesce(p_open_since, r.open_since),
        -- An unchanged list isn't written again, because it may be large.
        held = CASE WHEN p_open_since IS NULL OR r.held = p_seqs AND p_holds_no_others THEN r.held
                    WHEN p_holds_no_others THEN coalesce(p_seqs, '{}') END
     WHERE r.id = p_runtime AND r.state = 'alive';
    alive := FOUND;
    IF NOT alive OR coalesce(cardinality(p_seqs), 0) = 0 THEN RETURN; END IF;
    -- The same locks in the same order as awa.finish, so that no attempt is stored after it has
    -- ended.
    PERFORM awa.lock_claims(p_lanes, p_claim_nos, p_seqs);
    PERFORM awa.pause_point('heartbeat.after_locks');
    INSERT INTO awa.attempts AS a (lane_seq, claim_no, job_id, runtime_id, lane_id, claimed_at,
                                   progress, metadata)
    SELECT u.lane_seq, u.claim_no, r.job_id, p_runtime, u.lane_id, o.claimed_at, u.progress,
           u.metadata
      FROM awa.own_positions(p_runtime, p_lanes, p_claim_nos, p_seqs) o
      JOIN unnest(p_lanes, p_claim_nos, p_seqs, p_progress, p_metadata) u(lane_id, claim_no,
          lane_seq, progress, metadata)
        ON u.lane_id = o.lane_id AND u.claim_no = o.claim_no AND o.own @> u.lane_seq
      -- The range condition and ORDER BY force an index scan, as in awa.finish_with_outcomes.
     CROSS JOIN LATERAL (SELECT e.job_id FROM awa.ready_entries e
                          WHERE e.slot = o.slot AND e.lane_id = u.lane_id
                            AND e.lane_seq >= u.lane_seq AND e.lane_seq < u.lane_seq + 1
                          ORDER BY e.lane_seq LIMIT 1) r
    ON CONFLICT (lane_seq) DO UPDATE
       SET progress = coalesce(excluded.progress, a.progress),
           metadata = CASE WHEN excluded.metadata IS NULL THEN a.metadata
               ELSE coalesce(a.metadata, '{}') || excluded.metadata END,
           updated_at = clock_timestamp()
     WHERE excluded.metadata IS NOT NULL OR (excluded.progress IS NOT NULL
                                             AND excluded.progress IS DISTINCT FROM a.progress);
    SELECT coalesce(range_agg(o.own), '{}') INTO owned
      FROM awa.own_positions(p_runtime, p_lanes, p_claim_nos, p_seqs) o;
    SELECT coalesce(array_agg(u.seq), '{}') INTO lost FROM unnest(p_seqs) u(seq)
     WHERE NOT owned @> u.seq;
END $$;
