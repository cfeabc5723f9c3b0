-- Claims up to p_limit jobs of one lane. Call it only through awa.claim, which sets the planner's
-- options.
--
-- A claim doesn't update job rows. It locks them, and appends a row with their positions to
-- awa.lane_claims. That row is the lane's new "head", which tells the next claim where to look:
--
--   new jobs      are at or beyond the head's cursor.
--   pending jobs  are below the cursor and listed in the head's column `owed`. An earlier claim
--                 saw them, but they were locked or held, or exceeded its limit.
--   late jobs     are below the cursor, but invisible in the head's snapshot `seen`. Their enqueue
--                 committed after the cursor had passed them.
--
-- A lane is *settled* if its head shows that none of its jobs can wait in a closed slot. Its queries
-- then open only the current slot: see awa.seal_closed_slots.
--
-- Before you change this function:
-- - Keep the order of the phases, and don't merge their statements: each statement has a snapshot
--   of its own. "Claim" in docs/internals/engine.md has an example.
-- - Put work that the usual claim doesn't need behind a condition. PostgreSQL sets up each query
--   and call again in every transaction, so one more call costs a single claim about 2 %.
-- - Run tests/concurrency. Its tests stop a claim at the pause points to replay each race.
--
-- moves: available -> running
-- index: lane_claims (lane_id, claim_no); ready_entries (lane_id, lane_seq) and
--        (lane_id, txid, lane_seq); ready_tombstones (lane_id, first_seq)
-- bound: p_limit claimed positions, those that awa.window_among_tombstones skips, late ones once
-- params:
--   p_runtime      the worker process that gets the jobs
--   p_deadline_at  when the attempts time out (null: never)
--   p_ruled        whether standing rules apply to the queue
--   p_has_rate     whether the queue has a rate limit
--   p_may_bypass   false if the caller has locked awa.bypassed_locks and found it empty
--   p_among        the only positions to take (null: all). The jobs between them become pending.
--   p_slot         the current slot, if the caller has found the closed slots sealed
-- returns:
--   o_claim_no     the number of this claim within its lane
--   o_seqs         the claimed positions
--   o_jobs         the number of claimed jobs
--   o_more         true if the search stopped early, so that another call may find jobs at once;
--                  null if it may find jobs once other sessions release the lane or its rows
--   o_slot         the slot (partition) of all claimed jobs; null if they may be in several slots,
--                  or if starting them takes or releases a unique key
--   o_diverted     whether rules took jobs out of the claim (null: another session has the lane)
--   o_expired      with p_has_rate, the number of expired jobs, which don't count towards the rate
CREATE OR REPLACE FUNCTION awa.claim_lane(
    p_runtime uuid,
    p_lane int,
    p_limit int,
    p_claimed_at timestamptz,
    p_deadline_at timestamptz,
    p_ruled boolean DEFAULT false,
    p_has_rate boolean DEFAULT false,
    p_may_bypass boolean DEFAULT true,
    p_among int8multirange DEFAULT NULL,
    p_slot smallint DEFAULT NULL,
    OUT o_claim_no bigint,
    OUT o_seqs int8multirange,
    OUT o_jobs int,
    OUT o_more boolean,
    OUT o_slot smallint,
    OUT o_diverted boolean,
    OUT o_expired int)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    has_pause_points constant boolean := current_setting('awa.pause_points', true) <> '';

    -- The lane's previous head
    old_cursor bigint;
    old_pending int8multirange;
    old_snapshot pg_snapshot;        -- null if this is the lane's first claim
    old_was_alone boolean;           -- true if no job can be late: see phase 9
    is_settled boolean;
    only_slot smallint := p_slot;    -- the slot to search; null means all

    -- The state of the database
    last_assigned bigint;            -- the highest position that an enqueue has drawn
    claim_snapshot pg_snapshot;      -- decides which jobs exist for this claim, in all phases
    had_txid boolean;                -- whether this transaction had an ID before that snapshot
    last_known_txid xid8;            -- a transaction ID that this database has already reached
    txids_valid_from bigint;         -- lower positions predate a restore, and are always visible
    open_slot smallint;
    can_settle boolean;              -- whether that snapshot shows all jobs of the closed slots

    -- The search for jobs
    locked_pending int8multirange;   -- the pending and late positions that this claim has locked
    new_job_limit int;               -- the part of p_limit that they leave for new jobs
    window_start bigint;             -- the first position to search for new jobs
    window_end bigint;               -- exclusive; null means the end of the lane
    tombstoned int8multirange;       -- positions in the window whose jobs are known to have left
    last_locked bigint;

    -- The lane's new head
    new_cursor bigint;
    pending int8multirange;
    keyed_positions int8multirange;  -- jobs with a unique key, a concurrency key or a workflow
    lane_total bigint;               -- the running count of claimed jobs, for rate limits
BEGIN
    -- 1. Lock the lane, so that only one claim at a time extends its head. Never wait for it.
    IF NOT (CASE WHEN p_may_bypass THEN awa.take_lock(awa.lane_lock(), p_lane)
                 ELSE awa.try_lane(p_lane) END) THEN
        o_jobs := 0;
        RETURN;
    END IF;

    -- 2. Read the last assigned position, before taking the snapshot. Every enqueue up to there
    -- already has its transaction ID. If the snapshot doesn't show its job, a later claim will
    -- recognize that job as late, so the cursor can safely pass it.
    last_assigned := coalesce(pg_sequence_last_value('awa.job_positions'), 0);
    IF has_pause_points THEN
        PERFORM awa.pause_point('claim.before_snapshot');
    END IF;

    -- 3. Read the head and take the snapshot. This statement begins after the lane's lock, so it
    -- sees the head of the previous claim. Each line of SELECT fills the same line of INTO. The
    -- last two lines are initial values, which saves an assignment for each.
    -- A settled head is followed only by heads in its own slot, so it is the newest of all slots.
    -- If the current slot has no such head, a second pass reads all slots.
    LOOP
        SELECT coalesce(head.cursor, 0), coalesce(head.owed, '{}'), head.seen, head.alone,
               ring.current_slot = only_slot AND isempty(head.owed)
                   AND head.cursor > ring.sealed_seq
                   AND pg_snapshot_xmin(head.seen) > ring.sealed_txid,
               pg_snapshot_xmin(pg_current_snapshot()) > ring.sealed_txid,
               ring.trusted_from, ring.last_txid, ring.current_slot,
               pg_current_xact_id_if_assigned() IS NOT NULL, pg_current_snapshot(),
               coalesce(head.cursor, 0), coalesce(head.owed, '{}'), coalesce(head.total, 0),
               awa.unused_claim_no(p_lane, coalesce(head.claim_no, 0) + 1), p_limit, false
          INTO old_cursor, old_pending, old_snapshot, old_was_alone,
               is_settled,
               can_settle,
               txids_valid_from, last_known_txid, open_slot,
               had_txid, claim_snapshot,
               window_start, pending, lane_total,
               o_claim_no, new_job_limit, o_diverted
          FROM awa.ring
          LEFT JOIN LATERAL (
               SELECT claim.claim_no, claim.cursor, claim.seen, claim.owed, claim.total, claim.alone
                 FROM awa.lane_claims claim
                WHERE claim.lane_id = p_lane AND awa.is_in_slot(claim.slot, only_slot)
                ORDER BY claim.claim_no DESC
                LIMIT 1) head ON true;
        EXIT WHEN is_settled OR only_slot IS NULL;
        only_slot := NULL;
    END LOOP;
    IF has_pause_points THEN
        PERFORM awa.pause_point('claim.after_snapshot');
    END IF;
    IF pg_snapshot_xmax(claim_snapshot) < last_known_txid THEN
        PERFORM awa.raise_restored_database();
    END IF;
    -- Rules may have released jobs into the lane in this very transaction. Once a head's snapshot
    -- includes those jobs, the following heads must include them too.
    IF p_ruled OR pg_snapshot_xmax(old_snapshot) > pg_snapshot_xmax(claim_snapshot) THEN
        claim_snapshot := awa.with_own_transaction(claim_snapshot);
    END IF;

    -- 4. Lock pending and late jobs. They go first because they are the oldest.
    IF old_was_alone IS NOT TRUE AND old_snapshot IS NOT NULL THEN
        pending := pending + awa.late_positions(p_lane, old_cursor, old_snapshot, claim_snapshot,
                                                txids_valid_from, only_slot);
    END IF;
    IF p_among IS NOT NULL THEN
        -- The cursor passes all given positions, and the jobs between them stay pending.
        -- Phase 5 gets an empty window.
        window_start := greatest(old_cursor, least(coalesce(upper(p_among), 0), last_assigned + 1));
        window_end := window_start;
        pending := pending + int8multirange(int8range(old_cursor, window_start));
        SELECT due.o_taken, due.o_left + (pending - p_among), p_limit - due.o_count
          INTO locked_pending, pending, new_job_limit
          FROM awa.take_due(p_lane, pending * p_among, p_limit, claim_snapshot,
                            txids_valid_from) due;
    ELSIF NOT isempty(pending) THEN
        SELECT due.o_taken, due.o_left, p_limit - due.o_count
          INTO locked_pending, pending, new_job_limit
          FROM awa.take_due(p_lane, pending, p_limit, claim_snapshot, txids_valid_from) due;
    END IF;

    -- 5. Lock new jobs.
    -- A bulk move leaves long ranges of tombstones. A committed tombstone is final, so the search
    -- can skip them without locks. This only saves time: phase 7 checks the tombstones anyway, and
    -- is cheaper if there are few new positions.
    IF last_assigned - window_start >= least(new_job_limit, 16) AND new_job_limit > 0
       AND window_end IS NULL THEN
        IF (SELECT tombstone.last_seq >= window_start
              FROM awa.ready_tombstones tombstone
             WHERE tombstone.lane_id = p_lane AND awa.is_in_slot(tombstone.slot, only_slot)
             ORDER BY tombstone.first_seq DESC
             LIMIT 1) THEN
            SELECT o_start, o_end, o_dead
              INTO window_start, window_end, tombstoned
              FROM awa.window_among_tombstones(p_lane, window_start, new_job_limit);
        END IF;
    END IF;
    SELECT coalesce(range_agg(int8range(job.lane_seq, job.lane_seq + 1)), '{}'),
           count(*)::int,
           CASE WHEN min(job.slot) = max(job.slot) AND bool_or(job.changes_key) IS NOT TRUE
                THEN min(job.slot) END,
           range_agg(int8range(job.lane_seq, job.lane_seq + 1)) FILTER (WHERE job.is_keyed),
           max(job.lane_seq),
           count(*) < new_job_limit AND window_end IS NOT NULL
      INTO o_seqs,
           o_jobs,
           o_slot,
           keyed_positions,
           last_locked,
           o_more
      FROM (SELECT entry.lane_seq,
                   entry.slot,
                   entry.unique_key IS NOT NULL
                       OR entry.concurrency_key IS NOT NULL
                       OR entry.parent_step IS NOT NULL AS is_keyed,
                   awa.claim_changes_key(entry.unique_key) AS changes_key
              FROM awa.ready_entries entry
             WHERE entry.lane_id = p_lane AND awa.is_in_slot(entry.slot, only_slot)
               AND entry.lane_seq >= window_start
               AND entry.lane_seq < coalesce(window_end, 9223372036854775807)
               -- Leave jobs that committed after phase 3, or the next claim would take them
               -- a second time, as late jobs.
               AND (entry.lane_seq < txids_valid_from
                    OR pg_visible_in_snapshot(entry.txid, claim_snapshot))
               AND (entry.lane_seq <@ tombstoned) IS NOT TRUE
             ORDER BY entry.lane_seq
             LIMIT new_job_limit
               FOR UPDATE SKIP LOCKED) job;

    -- 6. Advance the cursor, and remember the jobs that it passes.
    new_cursor := CASE
        -- The claim is full: continue after its last job.
        WHEN o_jobs = new_job_limit THEN coalesce(last_locked + 1, window_start)
        -- The search stopped at the end of its window: continue there.
        WHEN o_more THEN window_end
        -- The lane has no more jobs: continue after all assigned positions.
        ELSE greatest(last_locked + 1, last_assigned + 1, window_start)
    END;
    IF o_jobs = 0 THEN
        -- Polling an idle lane writes nothing. All lanes share one sequence, so the head is still
        -- renewed when its cursor has fallen 5,000 positions behind, or if that settles the lane.
        IF new_job_limit = p_limit                       -- no pending job was locked
           AND pending = old_pending
           AND window_start = old_cursor AND NOT o_more  -- no tombstones need to be passed
           AND new_cursor - old_cursor < 5000
           AND (only_slot IS NULL AND p_slot = open_slot AND can_settle AND isempty(pending)
                AND new_cursor > old_cursor) IS NOT TRUE THEN
            o_more := CASE WHEN isempty(pending) THEN false ELSE NULL END;
            RETURN;
        END IF;
    END IF;
    IF has_pause_points THEN
        PERFORM awa.pause_point('claim.after_locks');
    END IF;
    -- A gap between the locked positions may be a job that another session has locked. That
    -- session may roll back, so the job becomes pending.
    IF new_cursor - window_start <> o_jobs THEN
        pending := pending + awa.passed_over(p_lane, window_start, new_cursor, o_seqs, o_jobs,
                                             claim_snapshot, txids_valid_from, only_slot);
        -- Under load, the positions after the last job belong to enqueues that are about to
        -- commit. Stop before them, because a new job is much cheaper to claim than a late one.
        IF (o_jobs > 0 OR new_job_limit < p_limit) AND isempty(pending) AND tombstoned IS NULL THEN
            new_cursor := coalesce(last_locked + 1, window_start);
        END IF;
    END IF;
    IF o_jobs < new_job_limit AND NOT isempty(pending) AND NOT o_more THEN
        o_more := NULL;  -- the only jobs left are locked by other sessions
    END IF;
    -- From here on, the result includes the jobs of phase 4, whose slots are unknown.
    IF new_job_limit < p_limit THEN
        o_seqs := o_seqs + locked_pending;
        o_jobs := o_jobs + p_limit - new_job_limit;
        o_slot := NULL;
    END IF;

    -- 7. Drop jobs that have left the lane. A move or cancellation may have committed just before
    -- a row was locked, and only a statement that begins after the locks sees its tombstone.
    IF has_pause_points AND o_jobs > 0 THEN
        PERFORM awa.pause_point('claim.before_tombstones');
    END IF;
    IF o_slot IS NULL OR (SELECT tombstone.last_seq >= window_start
                            FROM awa.ready_tombstones tombstone
                           WHERE tombstone.slot = o_slot AND tombstone.lane_id = p_lane
                             AND tombstone.first_seq < new_cursor
                           ORDER BY tombstone.first_seq DESC
                           LIMIT 1) THEN
        o_seqs := o_seqs - awa.tombstones_within(p_lane, o_seqs);
        -- If a full claim has lost jobs, more may be waiting behind them.
        o_more := o_more OR (o_jobs = p_limit AND awa.positions_in(o_seqs) < o_jobs);
        o_jobs := awa.positions_in(o_seqs);
    END IF;

    -- 8. Apply rules and count expired jobs. Until phase 9 the locked jobs are still waiting, so
    -- a rule can hold, move or cancel them like any other waiting job.
    IF p_ruled OR p_has_rate THEN
        IF p_ruled AND o_jobs > 0 THEN
            o_seqs := o_seqs - awa.apply_rules(p_lane, o_seqs, NULL, o_claim_no);
            o_diverted := awa.positions_in(o_seqs) < o_jobs;
            o_jobs := awa.positions_in(o_seqs);
        END IF;
        IF p_has_rate AND o_jobs > 0 THEN
            o_expired := awa.count_expired(p_lane, o_seqs, p_claimed_at);
            lane_total := lane_total - o_expired;
        END IF;
    END IF;

    -- 9. Append the new head. This is what makes the jobs running.
    IF o_jobs > 0 AND o_slot IS NULL THEN
        PERFORM awa.append_heads(p_runtime, p_lane, o_claim_no, o_seqs, new_cursor, claim_snapshot,
                                 pending, lane_total + o_jobs, p_claimed_at, p_deadline_at);
    ELSIF o_jobs > 0 OR new_cursor <> old_cursor OR pending <> old_pending THEN
        -- A head without jobs only stores a new cursor or new pending positions.
        INSERT INTO awa.lane_claims
               (lane_id, claim_no, claimed_at,
                runtime_id, deadline_at,
                slot,
                seqs, jobs, keyed,
                cursor, owed, seen, total,
                alone)
        VALUES (p_lane, o_claim_no, p_claimed_at,
                CASE WHEN o_jobs > 0 THEN p_runtime END, CASE WHEN o_jobs > 0 THEN p_deadline_at END,
                CASE WHEN o_jobs > 0 THEN o_slot ELSE open_slot END,
                o_seqs, o_jobs, nullif(keyed_positions * o_seqs, '{}'),
                new_cursor, pending, claim_snapshot, lane_total + o_jobs,
                -- No job can be late if none could be before, and the cursor passes only its jobs.
                (old_was_alone AND new_cursor - old_cursor = o_jobs)
                -- Or the claim got its ID after the snapshot, and all lower IDs had ended by then.
                -- Higher IDs draw positions beyond the cursor.
                OR (NOT had_txid AND pg_current_xact_id() = pg_snapshot_xmin(claim_snapshot)));
    END IF;
END $$;

-- Takes the advisory lock of a lane until the transaction ends, and returns whether it did
-- (phase 1). The caller has locked awa.bypassed_locks and found it empty.
CREATE OR REPLACE FUNCTION awa.try_lane(p_lane int) RETURNS boolean
LANGUAGE sql VOLATILE
    RETURN pg_try_advisory_xact_lock(awa.lane_lock(), p_lane);

-- Raises the error for a database whose stored transaction IDs belong to another cluster (phase 3).
CREATE OR REPLACE FUNCTION awa.raise_restored_database() RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    RAISE EXCEPTION
        'transaction ids went backwards: this database was restored into another cluster'
        USING ERRCODE = 'AW002', HINT = 'Run: awa migrate';
END $$;

-- Returns a snapshot that also shows this transaction's rows, so that a claim can take the jobs
-- that it has just released (phase 3). The head stores this snapshot. Otherwise the next claim
-- would take the same jobs again, as late jobs.
CREATE OR REPLACE FUNCTION awa.with_own_transaction(p_snap pg_snapshot) RETURNS pg_snapshot
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    own_txid constant bigint := pg_current_xact_id_if_assigned()::text::bigint;
    old_xmax constant bigint := pg_snapshot_xmax(p_snap)::text::bigint;
BEGIN
    IF own_txid IS NULL OR own_txid < old_xmax THEN
        RETURN p_snap;
    END IF;
    -- A snapshot's text is xmin:xmax:running. Raise xmax past this transaction, and list the
    -- transactions in between as running, so that they stay invisible.
    RETURN format(
        '%s:%s:%s',
        pg_snapshot_xmin(p_snap),
        own_txid + 1,
        array_to_string(ARRAY(SELECT pg_snapshot_xip(p_snap)::text::bigint)
                        || ARRAY(SELECT generate_series(old_xmax, own_txid - 1)), ',')
    )::pg_snapshot;
END $$;

-- Appends the head of a claim that changes unique keys or may span slots (phase 9). It writes one
-- row for each slot, because a claim row is truncated together with its jobs.
-- index: ready_entries (lane_id, lane_seq)
-- bound: the given positions
-- Keyed jobs need more than a closure when they end. The claim records them, so that awa.complete
-- doesn't have to read job rows.
CREATE OR REPLACE FUNCTION awa.append_heads(
    p_runtime uuid, p_lane int, p_claim_no bigint, p_seqs int8multirange, p_cursor bigint,
    p_seen pg_snapshot, p_owed int8multirange, p_total bigint, p_claimed_at timestamptz,
    p_deadline_at timestamptz) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    keyed_positions int8multirange;
BEGIN
    WITH claimed_jobs AS (
        SELECT job.slot, job.lane_seq, job.keyed
          FROM unnest(p_seqs) span
         CROSS JOIN LATERAL (
               SELECT e.slot,
                      e.lane_seq,
                      e.unique_key IS NOT NULL
                          OR e.concurrency_key IS NOT NULL
                          OR e.parent_step IS NOT NULL AS keyed
                 FROM awa.ready_entries e
                WHERE e.lane_id = p_lane AND e.lane_seq >= lower(span) AND e.lane_seq < upper(span)
               OFFSET 0) job
    ), new_heads AS (
        INSERT INTO awa.lane_claims
               (lane_id, claim_no, runtime_id, claimed_at, deadline_at,
                slot, seqs, jobs,
                keyed,
                cursor, owed, seen, total)
        SELECT p_lane, p_claim_no, p_runtime, p_claimed_at, p_deadline_at,
               job.slot, range_agg(int8range(job.lane_seq, job.lane_seq + 1)), count(*),
               range_agg(int8range(job.lane_seq, job.lane_seq + 1)) FILTER (WHERE job.keyed),
               p_cursor, p_owed, p_seen, p_total
          FROM claimed_jobs job
         GROUP BY job.slot
        RETURNING keyed
    )
    SELECT range_agg(keyed) INTO keyed_positions FROM new_heads;
    IF keyed_positions IS NOT NULL THEN
        PERFORM awa.follow_claimed(p_lane, keyed_positions);
    END IF;
END $$;
