-- Ends attempts as completed, and returns those that the caller no longer owned. Reads only the
-- rows of jobs with a unique key or a concurrency key (lane_claims.keyed).
-- moves: running -> completed
-- index: lane_claims (lane_id, claim_no), attempt_closures (lane_id, claim_no)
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
    only_slot smallint;  -- the slot of all claim rows, or null if they are in several
    open_slot smallint;
    has_breaker boolean;
    was_open boolean;
BEGIN
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        PERFORM awa.require_read_committed();
    END IF;
    SELECT g.current_slot,
           EXISTS (SELECT FROM awa.rules r WHERE r.ended_at IS NULL AND r.action = 'breaker')
      INTO open_slot, has_breaker
      FROM awa.ring g;
    IF has_breaker THEN
        PERFORM awa.tally_completions(p_lanes, p_seqs);
    END IF;
    -- A single attempt has a shortcut, which returns null if it does not apply.
    IF cardinality(p_seqs) = 1 THEN
        was_open := awa.complete_one(p_runtime, open_slot, p_lanes[1], p_claim_nos[1], p_seqs[1]);
        IF NOT was_open THEN
            RETURN QUERY SELECT p_seqs[1];
        END IF;
        IF was_open IS NOT NULL THEN
            RETURN;
        END IF;
    END IF;

    -- 1. Lock the claims, so that nobody else ends these attempts at the same time.
    only_slot := awa.lock_claims(p_lanes, p_claim_nos, p_seqs);
    PERFORM awa.pause_point('finish.after_locks');

    -- 2. Complete the plain jobs. This is a new statement, so it sees attempts that ended before
    -- the locks were granted.
    WITH closures AS (
        INSERT INTO awa.attempt_closures AS x (claim_no, lane_id, jobs, slot, outcome, seqs)
        SELECT o.claim_no, o.lane_id, awa.positions_in(o.plain), o.slot, 'completed', o.plain
          FROM awa.own_positions(p_runtime, p_lanes, p_claim_nos, p_seqs, only_slot) o
         WHERE NOT isempty(o.plain)
        RETURNING x.seqs
    )
    SELECT coalesce(range_agg(c.seqs), '{}') INTO completed_seqs FROM closures c;

    -- 3. Complete the jobs that have a key or belong to a workflow.
    IF awa.positions_in(completed_seqs) < cardinality(p_seqs) THEN
        completed_seqs := completed_seqs + awa.complete_keyed(
            p_runtime, p_lanes, p_claim_nos, p_seqs, completed_seqs, only_slot);
    END IF;

    -- 4. Clean up, notify waiting clients, and return the attempts that the caller had lost.
    PERFORM awa.forget_attempts(p_lanes, p_claim_nos, p_seqs);
    PERFORM awa.announce_attempts(p_lanes, p_seqs);
    IF awa.positions_in(completed_seqs) < cardinality(p_seqs) THEN
        RETURN QUERY SELECT DISTINCT s FROM unnest(p_seqs) s WHERE NOT completed_seqs @> s;
    END IF;
END $$;

-- A faster awa.complete for one attempt, which opens only the partitions of one slot. Returns
-- whether the attempt was still open. Returns null, and does nothing, if the claim belongs to
-- another runtime or slot.
-- moves: running -> completed
-- index: lane_claims (lane_id, claim_no), attempt_closures (lane_id, claim_no),
--        ready_entries (lane_id, lane_seq), attempts and unique_keys primary keys; the indexes of
--        awa.pass_places
CREATE OR REPLACE FUNCTION awa.complete_one(
    p_runtime uuid, p_slot smallint, p_lane int, p_claim_no bigint, p_seq bigint) RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    is_keyed boolean;
    job record;  -- a row if the keyed job needs only a closure and the release of its keys
    has_keys boolean;
    unused text;
BEGIN
    SELECT c.keyed @> p_seq INTO is_keyed FROM awa.lane_claims c
      WHERE c.slot = p_slot AND c.lane_id = p_lane AND c.claim_no = p_claim_no
        AND c.runtime_id = p_runtime AND c.seqs @> p_seq FOR UPDATE;
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;
    IF current_setting('awa.pause_points', true) <> '' THEN
        PERFORM awa.pause_point('finish.after_locks');
    END IF;
    IF is_keyed THEN
        -- The range condition and ORDER BY force an index scan, as in awa.claimed_row.
        SELECT entry.job_id, entry.unique_key, entry.concurrency_key INTO job
          FROM awa.ready_entries entry
         WHERE entry.slot = p_slot AND entry.lane_id = p_lane AND entry.parent_step IS NULL
           AND entry.lane_seq BETWEEN p_seq AND p_seq
           AND (awa.is_debounced(entry.unique_key)
                OR awa.holds_key_in(entry.unique_key, 'completed')) IS NOT TRUE
           AND NOT EXISTS (SELECT FROM awa.attempts a WHERE a.lane_seq = p_seq)
         ORDER BY entry.lane_seq;
        has_keys := FOUND;
    END IF;
    -- A new statement, so that it sees a closure committed before the lock was granted.
    IF NOT has_keys THEN
        PERFORM FROM awa.finish_with_outcomes(
            pg_current_xact_id(), p_runtime, ARRAY[p_lane], ARRAY[p_claim_no], ARRAY[p_seq],
            '{completed}', NULL, NULL, NULL, NULL, p_slot);
    ELSE
        INSERT INTO awa.attempt_closures (claim_no, lane_id, jobs, slot, outcome, seqs)
        SELECT p_claim_no, p_lane, 1, p_slot, 'completed',
               int8multirange(int8range(p_seq, p_seq + 1))
         WHERE NOT EXISTS (SELECT FROM awa.attempt_closures x
                            WHERE x.slot = p_slot AND x.lane_id = p_lane AND x.claim_no = p_claim_no
                              AND x.seqs @> p_seq);
    END IF;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    IF has_keys THEN
        IF job.unique_key IS NOT NULL THEN
            DELETE FROM awa.unique_keys k
             WHERE k.job_id = job.job_id AND k.key = awa.held_key(
                   job.unique_key, (SELECT l.queue FROM awa.lanes l WHERE l.lane_id = p_lane));
        END IF;
        IF job.concurrency_key IS NOT NULL THEN
            unused := awa.pass_places(pg_current_xact_id(), ARRAY[job.job_id],
                                      ARRAY[job.concurrency_key]);
        END IF;
    ELSE
        DELETE FROM awa.attempts a WHERE a.lane_seq = p_seq;
    END IF;
    IF awa.is_awaited() THEN
        PERFORM awa.announce_attempts(ARRAY[p_lane], ARRAY[p_seq]);
    END IF;
    RETURN true;
END $$;

-- Closes attempts that the caller owns. The caller stores the new places of the jobs.
-- moves: running -> as the outcome says
-- bound: the given rows
-- params: arrays of equal length: slot, lane, claim_no, lane_seq, outcome; the time
CREATE OR REPLACE FUNCTION awa.close_attempts(
    p_slots smallint[], p_lanes int[], p_claim_nos bigint[], p_seqs bigint[],
    p_outcomes awa.attempt_outcome[], p_at timestamptz)
RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    INSERT INTO awa.attempt_closures (claim_no, closed_at, lane_id, jobs, slot, outcome, seqs)
    SELECT j.claim_no, p_at, j.lane_id, count(*), j.slot, j.outcome,
           range_agg(int8range(j.lane_seq, j.lane_seq + 1))
      FROM unnest(p_slots, p_lanes, p_claim_nos, p_seqs, p_outcomes)
           j(slot, lane_id, claim_no, lane_seq, outcome)
     GROUP BY j.lane_id, j.claim_no, j.slot, j.outcome;
END $$;

-- Locks claim rows in key order. Everything that decides who owns an attempt does this first.
-- index: lane_claims (lane_id, claim_no)
-- bound: the claims; p_seqs needs no locks in this storage
-- Returns their slot if it is the same for all. The locks keep them from being carried to another.
CREATE OR REPLACE FUNCTION awa.lock_claims(p_lanes int[], p_claim_nos bigint[], p_seqs bigint[])
    RETURNS smallint
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    only_slot smallint;
BEGIN
    SELECT CASE WHEN min(k.slot) = max(k.slot) THEN min(k.slot) END INTO only_slot
      FROM (SELECT c.slot
              FROM (SELECT DISTINCT u.lane_id, u.claim_no
                      FROM unnest(p_lanes, p_claim_nos) u(lane_id, claim_no)) d
              JOIN awa.lane_claims c ON c.lane_id = d.lane_id AND c.claim_no = d.claim_no
             ORDER BY c.lane_id, c.claim_no, c.slot FOR UPDATE OF c) k;
    RETURN only_slot;
END $$;

-- Deletes the rows of closed attempts from awa.attempts.
-- index: attempts primary key, attempt_closures (lane_id, claim_no)
-- bound: the given rows
CREATE OR REPLACE FUNCTION awa.forget_attempts(p_lanes int[], p_claim_nos bigint[], p_seqs bigint[])
    RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    IF EXISTS (SELECT FROM awa.attempts) THEN
        DELETE FROM awa.attempts a
         USING unnest(p_lanes, p_claim_nos, p_seqs) u(lane_id, claim_no, lane_seq)
         WHERE a.lane_seq = u.lane_seq
           AND EXISTS (SELECT FROM awa.attempt_closures x
                        WHERE x.lane_id = u.lane_id AND x.claim_no = u.claim_no
                          AND x.seqs @> u.lane_seq);
    END IF;
END $$;

-- Returns which of these positions the runtime claimed and nobody closed, one row per claim row.
-- `plain` are those that need only a closure to end (see lane_claims.keyed).
-- index: lane_claims (lane_id, claim_no), attempt_closures (lane_id, claim_no)
-- bound: the claims
-- With the slot from awa.lock_claims, only its partitions are opened.
-- In PL/pgSQL, because before PostgreSQL 18 an SQL function is planned again for each call.
CREATE OR REPLACE FUNCTION awa.own_positions(
    p_runtime uuid, p_lanes int[], p_claim_nos bigint[], p_seqs bigint[],
    p_slot smallint DEFAULT NULL)
RETURNS TABLE (slot smallint, lane_id int, claim_no bigint, claimed_at timestamptz,
               own int8multirange, plain int8multirange)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    first_slot constant smallint := coalesce(p_slot, 0);
    last_slot constant smallint := coalesce(p_slot, 32767);
BEGIN
    RETURN QUERY
    WITH requested AS (
        SELECT u.lane_id, u.claim_no, range_agg(int8range(u.lane_seq, u.lane_seq + 1)) AS seqs
          FROM unnest(p_lanes, p_claim_nos, p_seqs) u(lane_id, claim_no, lane_seq)
         GROUP BY u.lane_id, u.claim_no
    ), own_claims AS (
        SELECT c.slot, c.lane_id, c.claim_no, c.claimed_at, c.keyed,
               -- The positions that are claimed and requested (* intersects), but not closed
               c.seqs * requested.seqs - coalesce(
                   (SELECT range_agg(closure.seqs)
                      FROM awa.attempt_closures closure
                     WHERE closure.slot = c.slot
                       AND closure.lane_id = c.lane_id
                       AND closure.slot BETWEEN first_slot AND last_slot
                       AND closure.claim_no = c.claim_no), '{}') AS own
          FROM requested
         CROSS JOIN LATERAL (SELECT *
                               FROM awa.lane_claims claim
                              WHERE claim.lane_id = requested.lane_id
                                AND claim.claim_no = requested.claim_no
                                AND claim.slot BETWEEN first_slot AND last_slot
                             OFFSET 0) c
         WHERE p_runtime IS NULL OR c.runtime_id = p_runtime
        OFFSET 0  -- computes `own` once, and not at each reference
    )
    SELECT k.slot, k.lane_id, k.claim_no, k.claimed_at, k.own,
           CASE WHEN k.keyed IS NULL THEN k.own ELSE k.own - k.keyed END
      FROM own_claims k
     WHERE NOT isempty(k.own);
END $$;
