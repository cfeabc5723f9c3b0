-- Ends attempts as completed, and returns those that the caller no longer owned.
-- moves: running -> completed
-- index: ready_entries primary key
-- bound: the given rows
-- params: runtime, then arrays of equal length: lane, claim_no, lane_seq
CREATE OR REPLACE FUNCTION awa.complete(p_runtime uuid, p_lanes int[], p_claim_nos bigint[],
                                        p_seqs bigint[])
RETURNS TABLE (lane_seq bigint)
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off
SET enable_hashjoin = off SET enable_mergejoin = off AS $$
#variable_conflict use_column
DECLARE
    is_marked constant boolean := awa.mark_transaction(p_runtime);
    completed_seqs int8multirange;
BEGIN
    PERFORM awa.require_read_committed();
    IF EXISTS (SELECT FROM awa.rules r WHERE r.ended_at IS NULL AND r.action = 'breaker') THEN
        PERFORM awa.tally_completions(p_lanes, p_seqs);
    END IF;

    -- 1. Lock the claims, so that nobody else ends these attempts at the same time.
    PERFORM awa.lock_claims(p_lanes, p_claim_nos, p_seqs);
    PERFORM awa.pause_point('finish.after_locks');

    -- 2. Complete the plain jobs. This is a new statement, so it sees attempts that ended before
    -- the locks were granted.
    WITH completed_jobs AS (
        UPDATE awa.ready_entries r SET closed_at = clock_timestamp()
          FROM unnest(p_lanes, p_claim_nos, p_seqs) u(lane_id, claim_no, lane_seq)
         WHERE r.lane_id = u.lane_id AND r.lane_seq = u.lane_seq AND r.claim_id = u.claim_no
           AND r.closed_at IS NULL
           AND (p_runtime IS NULL OR r.runtime_id = p_runtime) AND NOT awa.is_keyed(r)
        RETURNING r.lane_seq
    )
    SELECT coalesce(range_agg(int8range(c.lane_seq, c.lane_seq + 1)), '{}') INTO completed_seqs
      FROM completed_jobs c;

    -- 3. Complete the jobs that have a key or belong to a workflow.
    IF awa.positions_in(completed_seqs) < cardinality(p_seqs) THEN
        completed_seqs := completed_seqs + awa.complete_keyed(
            p_runtime, p_lanes, p_claim_nos, p_seqs, completed_seqs);
    END IF;

    -- 4. Clean up, notify waiting clients, and return the attempts that the caller had lost.
    PERFORM awa.forget_attempts(p_lanes, p_claim_nos, p_seqs);
    PERFORM awa.announce_attempts(p_lanes, p_seqs);
    IF awa.positions_in(completed_seqs) < cardinality(p_seqs) THEN
        RETURN QUERY SELECT DISTINCT s FROM unnest(p_seqs) s WHERE NOT completed_seqs @> s;
    END IF;
END $$;

-- Returns whether the end of this job needs more than marking its row, like lane_claims.keyed.
CREATE OR REPLACE FUNCTION awa.is_keyed(p_job awa.ready_entries) RETURNS boolean
LANGUAGE sql IMMUTABLE RETURN p_job.unique_key IS NOT NULL
    OR p_job.concurrency_key IS NOT NULL OR p_job.parent_step IS NOT NULL;

-- Closes attempts that the caller owns. Completed jobs keep their row; others leave it, and
-- past_places records where they were.
-- moves: running -> as the outcome says; the caller stores the new places of the jobs
-- index: ready_entries primary key
-- bound: the given rows
-- params: arrays of equal length: slot, lane, claim_no, lane_seq, outcome; the time
CREATE OR REPLACE FUNCTION awa.close_attempts(
    p_slots smallint[], p_lanes int[], p_claim_nos bigint[], p_seqs bigint[],
    p_outcomes awa.attempt_outcome[], p_at timestamptz)
RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    UPDATE awa.ready_entries r SET closed_at = p_at
      FROM unnest(p_lanes, p_claim_nos, p_seqs, p_outcomes) u(lane_id, claim_no, lane_seq, outcome)
     WHERE u.outcome = 'completed' AND r.lane_id = u.lane_id AND r.lane_seq = u.lane_seq
       AND r.claim_id = u.claim_no
       AND r.closed_at IS NULL;
    WITH gone AS (
        DELETE FROM awa.ready_entries r
         USING unnest(p_lanes, p_claim_nos, p_seqs, p_outcomes) u(lane_id, claim_no, lane_seq,
             outcome)
         WHERE u.outcome <> 'completed' AND r.lane_id = u.lane_id AND r.lane_seq = u.lane_seq
           AND r.claim_id = u.claim_no
           AND r.closed_at IS NULL
        RETURNING r.job_id, r.lane_seq, r.lane_id, r.attempt, r.created_at, r.ready_at,
                  r.attempted_at, r.runtime_id, u.outcome
    )
    INSERT INTO awa.past_places (job_id, lane_seq, lane_id, attempt, created_at, ready_at,
                                 claimed_at, runtime_id, outcome, left_at)
    SELECT g.*, p_at FROM gone g;
END $$;

-- Locks the rows of attempts in key order. Everything that decides who owns an attempt does this
-- first.
-- index: ready_entries primary key
-- bound: the given rows
-- Returns null as their slot, because this storage has no partitions.
CREATE OR REPLACE FUNCTION awa.lock_claims(p_lanes int[], p_claim_nos bigint[], p_seqs bigint[])
    RETURNS smallint
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    PERFORM FROM (SELECT DISTINCT u.lane_id, u.lane_seq, u.claim_no
                    FROM unnest(p_lanes, p_claim_nos, p_seqs) u(lane_id, claim_no, lane_seq)) d
              JOIN awa.ready_entries r ON r.lane_id = d.lane_id AND r.lane_seq = d.lane_seq
               AND r.claim_id = d.claim_no
             ORDER BY r.lane_id, r.lane_seq FOR UPDATE OF r;
    RETURN NULL;
END $$;

-- Deletes the rows of closed attempts from awa.attempts.
-- index: attempts and ready_entries primary keys
-- bound: the given rows
CREATE OR REPLACE FUNCTION awa.forget_attempts(p_lanes int[], p_claim_nos bigint[], p_seqs bigint[])
    RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    IF EXISTS (SELECT FROM awa.attempts) THEN
        DELETE FROM awa.attempts a
         USING unnest(p_lanes, p_claim_nos, p_seqs) u(lane_id, claim_no, lane_seq)
         WHERE a.lane_seq = u.lane_seq
           AND NOT EXISTS (SELECT FROM awa.ready_entries r
                            WHERE r.lane_id = a.lane_id AND r.lane_seq = a.lane_seq
                              AND r.claim_id = a.claim_no
                              AND r.closed_at IS NULL);
    END IF;
END $$;

-- Returns which of these positions the runtime claimed and nobody closed, one row per claim.
-- `plain` lists the attempts that can be ended just by marking their row.
-- index: ready_entries primary key
-- bound: the given rows
CREATE OR REPLACE FUNCTION awa.own_positions(
    p_runtime uuid, p_lanes int[], p_claim_nos bigint[], p_seqs bigint[],
    p_slot smallint DEFAULT NULL)
RETURNS TABLE (slot smallint, lane_id int, claim_no bigint, claimed_at timestamptz,
               own int8multirange, plain int8multirange)
LANGUAGE sql VOLATILE AS $$
    SELECT r.slot, r.lane_id, r.claim_id, r.attempted_at,
           range_agg(int8range(r.lane_seq, r.lane_seq + 1)),
           coalesce(range_agg(int8range(r.lane_seq,
                                        r.lane_seq + 1)) FILTER (WHERE NOT awa.is_keyed(r)), '{}')
      FROM (SELECT DISTINCT u.lane_id, u.claim_no, u.lane_seq
              FROM unnest(p_lanes, p_claim_nos, p_seqs) u(lane_id, claim_no, lane_seq)) u
      JOIN awa.ready_entries r ON r.lane_id = u.lane_id AND r.lane_seq = u.lane_seq
       AND r.claim_id = u.claim_no
     WHERE r.closed_at IS NULL AND (p_runtime IS NULL OR r.runtime_id = p_runtime)
     GROUP BY r.slot, r.lane_id, r.claim_id, r.attempted_at;
$$;
