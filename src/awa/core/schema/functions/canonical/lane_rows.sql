-- The rows of all lanes, for scans.
CREATE OR REPLACE VIEW awa.lane_rows AS
SELECT r.lane_id, r.lane_seq, r.slot, r.txid, r.job_id, r.kind, r.attempt, r.created_at, r.run_at,
       r.args, r.tags, r.errors,
       r.claim_id IS NULL AS unclaimed, r.metadata
  FROM awa.ready_entries r;

-- Returns null: this storage has no tombstones, because a job that moves keeps its row.
CREATE OR REPLACE FUNCTION awa.dead_between(p_lane int, p_first bigint, p_last bigint)
    RETURNS int8multirange
LANGUAGE sql IMMUTABLE RETURN NULL::int8multirange;

-- Returns the given positions, because none has a tombstone.
CREATE OR REPLACE FUNCTION awa.behind_tombstones(p_lane int, p_seqs int8multirange)
    RETURNS int8multirange
LANGUAGE sql IMMUTABLE RETURN p_seqs;

-- For each lane, the position up to which all jobs were claimed: unknown in this storage.
CREATE OR REPLACE VIEW awa.lane_passed AS
SELECT j.lane_id, j.queue, j.priority, j.enqueue_shard, 9223372036854775807 AS passed_below
  FROM awa.lanes j;

-- The rows that are locked to find waiting jobs. Running jobs are left out, so that workers can end
-- them.
CREATE OR REPLACE VIEW awa.lane_candidates AS
SELECT r.lane_id, r.lane_seq, r.slot, r.txid, r.job_id FROM awa.ready_entries r
 WHERE r.claim_id IS NULL;

-- Returns the number of the next waiting jobs of a lane, the position at which to continue, and
-- their positions.
-- index: ready_entries_waiting
-- bound: p_limit rows
CREATE OR REPLACE FUNCTION awa.waiting_positions(
    p_lane int, p_from bigint, p_limit int, OUT walked int, OUT next_seq bigint,
    OUT seqs int8multirange)
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    SELECT count(*), coalesce(max(w.lane_seq) + 1, p_from),
           coalesce(range_agg(int8range(w.lane_seq, w.lane_seq + 1)), '{}')
      INTO walked, next_seq, seqs
      FROM (SELECT r.lane_seq FROM awa.ready_entries r
             WHERE r.lane_id = p_lane AND r.lane_seq >= p_from AND r.claim_id IS NULL
             ORDER BY r.lane_seq LIMIT p_limit) w;
END $$;

-- Returns the given positions with an upper bound. Only each row knows whether it was claimed.
CREATE OR REPLACE FUNCTION awa.unclaimed_among(p_lane int, p_seqs int8multirange)
RETURNS int8multirange
LANGUAGE sql IMMUTABLE RETURN p_seqs * '{[0,9223372036854775807)}';

-- Returns no position: this storage has no index that finds late jobs. A late job in a held range
-- starts when the front of the range reaches it.
CREATE OR REPLACE FUNCTION awa.late_among(p_lane int, p_seqs int8multirange, p_earlier pg_snapshot,
                                          p_later pg_snapshot) RETURNS int8multirange
LANGUAGE sql IMMUTABLE RETURN '{}'::int8multirange;
