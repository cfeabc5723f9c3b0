-- The sweep applies the rules to waiting jobs before a claim meets them, so that other jobs don't
-- wait behind them. It may miss jobs: claims enforce the rules, and a later pass finds the rest.

-- Applies the rules to the next waiting jobs of a lane. Returns how many rows it has read, and the
-- position at which to continue.
-- index: ready_entries (lane_id, lane_seq), those of awa.lock_waiting_set and awa.apply_rules
-- bound: p_limit rows, and as many below the cursor
-- params: lane, first position (0: also the pending and late jobs below the cursor), limit
CREATE OR REPLACE FUNCTION awa.sweep_lane(p_lane int, p_from bigint, p_limit int,
                                          OUT walked int, OUT next_seq bigint)
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off
SET jit = off AS $$
DECLARE
    first_seq constant bigint := (SELECT h.first_waiting FROM awa.lane_heads h
                                   WHERE h.lane_id = p_lane);
    seqs int8multirange;
    k record;
BEGIN
    SELECT count(*), coalesce(max(w.lane_seq) + 1, greatest(p_from, 1)),
           coalesce(range_agg(int8range(w.lane_seq, w.lane_seq + 1)) FILTER (WHERE w.unclaimed),
                    '{}')
      INTO walked, next_seq, seqs
      FROM (SELECT r.lane_seq, r.unclaimed FROM awa.lane_rows r
             WHERE r.lane_id = p_lane AND r.lane_seq >= greatest(first_seq, p_from)
             ORDER BY r.lane_seq LIMIT p_limit) w;
    IF walked > 0 THEN
        seqs := seqs - coalesce(awa.dead_between(p_lane, lower(seqs), next_seq), '{}');
    END IF;
    IF p_from = 0 THEN
        seqs := seqs + (SELECT coalesce(range_agg(int8range(w.lane_seq, w.lane_seq + 1)), '{}')
                          FROM (SELECT r.lane_seq FROM awa.lane_waiting r
                                 WHERE r.lane_id = p_lane AND r.lane_seq < first_seq
                                 LIMIT p_limit) w);
    END IF;
    IF isempty(seqs) THEN RETURN; END IF;
    SELECT array_agg(m.job_id) AS ids, array_agg(p_lane) AS lanes, array_agg(m.lane_seq) AS seqs,
           array_agg(m.slot) AS slots INTO k
      FROM (SELECT DISTINCT x.lane_seq, x.job_id, x.slot FROM awa.match_rules(p_lane, seqs, NULL) x
             ORDER BY x.lane_seq) m;
    IF k.ids IS NULL THEN RETURN; END IF;
    PERFORM awa.pause_point('rules.before_sweep_locks');
    SELECT range_agg(int8range(u.seq, u.seq + 1)) INTO seqs
      FROM awa.lock_waiting_set(k.ids, k.lanes, k.seqs, k.slots) w,
           unnest(w.lanes, w.seqs) u(lane_id, seq)
     WHERE u.lane_id = p_lane;
    IF seqs IS NOT NULL THEN PERFORM awa.apply_rules(p_lane, seqs, NULL, NULL); END IF;
END $$;

-- As awa.sweep_lane for deferred jobs, by id. Those that aren't due yet, or are held already, only
-- concern rules that change jobs.
-- index: deferred_jobs primary key
CREATE OR REPLACE FUNCTION awa.sweep_deferred(p_from bigint, p_limit int,
                                              OUT walked int, OUT next_id bigint)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    changes constant boolean := EXISTS (SELECT FROM awa.active_rules r
                                         WHERE r.action NOT IN ('hold', 'limit'));
    holds constant uuid[] := ARRAY(SELECT r.id FROM awa.active_rules r WHERE r.action = 'hold');
    ids bigint[];
BEGIN
    SELECT count(*), coalesce(max(w.job_id) + 1, p_from),
           array_agg(w.job_id) FILTER (
               WHERE CASE WHEN changes THEN w.state <> 'waiting_external'
                          ELSE w.state = 'available' AND holds <> '{}'
                               AND (w.held_by = ANY (holds)) IS NOT TRUE END)
      INTO walked, next_id, ids
      FROM (SELECT d.job_id, d.state, d.held_by FROM awa.deferred_jobs d WHERE d.job_id >= p_from
             ORDER BY d.job_id LIMIT p_limit) w;
    IF ids IS NULL THEN RETURN; END IF;
    ids := ARRAY(
        SELECT k.job_id FROM (SELECT DISTINCT m.job_id FROM awa.match_rules(NULL, NULL, ids) m
                               WHERE m.action <> 'limit' ORDER BY m.job_id) u
         CROSS JOIN LATERAL (SELECT d.job_id, d.state, d.held_by FROM awa.deferred_jobs d
                              WHERE d.job_id = u.job_id FOR UPDATE SKIP LOCKED) k
         WHERE k.state <> 'waiting_external');
    IF ids <> '{}' THEN PERFORM awa.apply_rules(NULL, NULL, ids, NULL); END IF;
END $$;

-- Continues the sweep, and returns how many rows it has read. After a pass it follows the jobs that
-- arrive. A new rule begins a new pass, and so does a pause of twenty times the last pass.
-- index: those of awa.sweep_lane and awa.sweep_deferred
-- bound: p_limit rows, and one probe for each lane with a rule
CREATE OR REPLACE FUNCTION awa.sweep_rules(p_limit int) RETURNS int
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
DECLARE
    now_ constant timestamptz := clock_timestamp();
    -- The hold of an operation needs no sweep: the operation itself goes through the backlog.
    in_force constant uuid[] := ARRAY(SELECT r.id FROM awa.active_rules r
                                       WHERE r.guards_up_to IS NULL);
    sweep awa.rule_sweep;
    lane int;
    step record;
    walked int := 0;
BEGIN
    PERFORM awa.require_read_committed();
    IF in_force = '{}' THEN RETURN 0; END IF;
    SELECT * INTO sweep FROM awa.rule_sweep FOR UPDATE SKIP LOCKED;
    IF NOT FOUND THEN RETURN 0; END IF;
    IF NOT in_force <@ sweep.rules OR now_ < sweep.began_at OR now_ > sweep.ended_at
       + least(greatest(20 * (sweep.ended_at - sweep.began_at), '5 s'), '10 min')
       AND sweep.ended_at IS NOT NULL THEN
        sweep := ROW(true, '{}', in_force, now_, NULL);
    END IF;
    FOR lane IN SELECT l.lane_id FROM awa.lanes l
                 WHERE EXISTS (SELECT FROM awa.rules r WHERE r.id = ANY (in_force)
                                  AND (r.queues IS NULL OR l.queue = ANY (r.queues)))
                 ORDER BY random() LOOP
        step := awa.sweep_lane(lane, coalesce((sweep.positions ->> lane::text)::bigint, 0),
                               p_limit - walked);
        sweep.positions := sweep.positions || jsonb_build_object(lane, step.next_seq);
        walked := walked + step.walked;
        EXIT WHEN walked >= p_limit;
    END LOOP;
    IF walked < p_limit THEN
        step := awa.sweep_deferred(coalesce((sweep.positions ->> 'deferred')::bigint, 0),
                                   p_limit - walked);
        sweep.positions := sweep.positions || jsonb_build_object('deferred', step.next_id);
        walked := walked + step.walked;
    END IF;
    IF walked < p_limit THEN
        sweep.ended_at := coalesce(sweep.ended_at, clock_timestamp());
        UPDATE awa.rules r SET swept_at = sweep.ended_at
         WHERE r.id IN (SELECT x.id FROM awa.rules x WHERE x.id = ANY (sweep.rules)
                           AND x.swept_at IS NULL FOR NO KEY UPDATE SKIP LOCKED);
    END IF;
    UPDATE awa.rule_sweep s SET positions = sweep.positions, rules = sweep.rules,
           began_at = sweep.began_at, ended_at = sweep.ended_at
     WHERE s IS DISTINCT FROM sweep;
    RETURN walked;
END $$;

-- Puts held jobs, locked by the caller, at the end of their lanes, in the order in which they were
-- due. Jobs with a concurrency key wait for a place again.
-- moves: available (held) -> available
-- index: those of awa.make_ready
-- bound: the given rows
CREATE OR REPLACE FUNCTION awa.release_jobs(p_ids bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE
SET enable_seqscan = off SET enable_hashjoin = on SET enable_mergejoin = on SET jit = off AS $$
DECLARE
    own_txid constant xid8 := pg_current_xact_id();
    k record;
BEGIN
    SELECT array_agg(DISTINCT d.queue) AS queues,
           array_agg(d.job_id) FILTER (WHERE d.concurrency_key IS NOT NULL) AS keyed INTO k
      FROM awa.deferred_jobs d WHERE d.job_id = ANY (p_ids);
    IF k.keyed IS NULL THEN
        PERFORM awa.enter_lanes(own_txid, p_ids);
    ELSE
        UPDATE awa.deferred_jobs d SET held_by = NULL WHERE d.job_id = ANY (k.keyed);
        PERFORM awa.make_ready(own_txid, p_ids);
    END IF;
    PERFORM awa.notify_if_idle(q) FROM unnest(k.queues) q;
END $$;

-- Releases the jobs that belong to no active rule, and returns how many.
-- moves: available (held) -> available
-- index: deferred_jobs_held
-- bound: p_limit jobs, and one probe for each rule that holds jobs
-- It starts from the jobs, so it also finds one that a claim held just after its rule had ended. A
-- spread that has fallen behind is postponed, because overdue jobs would all start at once.
CREATE OR REPLACE FUNCTION awa.release_held(p_limit int) RETURNS int
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
DECLARE
    now_ constant timestamptz := clock_timestamp();
    holder uuid;
    rule record;
    due_at timestamptz;
    wanted int;
    ids bigint[];
    released int := 0;
BEGIN
    PERFORM awa.require_read_committed();
    holder := (SELECT d.held_by FROM awa.deferred_jobs d WHERE d.held_by IS NOT NULL
                ORDER BY d.held_by LIMIT 1);
    WHILE holder IS NOT NULL AND released < p_limit LOOP
        IF NOT EXISTS (SELECT FROM awa.active_rules r WHERE r.id = holder) THEN
            -- One release at a time, to keep the order.
            SELECT r.release_gap_s, r.release_at INTO rule FROM awa.rules r WHERE r.id = holder
               FOR NO KEY UPDATE SKIP LOCKED;
            IF FOUND OR NOT EXISTS (SELECT FROM awa.rules r WHERE r.id = holder) THEN
                due_at := greatest(rule.release_at, now_ - interval '2 s');
                wanted := greatest(0, least(p_limit - released,
                    floor(extract(epoch FROM now_ - due_at) / rule.release_gap_s) + 1));
                ids := ARRAY(SELECT d.job_id FROM awa.deferred_jobs d WHERE d.held_by = holder
                              ORDER BY d.queue, d.priority, d.run_at, d.job_id LIMIT wanted
                                FOR UPDATE SKIP LOCKED);
                IF ids <> '{}' THEN
                    PERFORM awa.pause_point('rules.before_release');
                    PERFORM awa.release_jobs(ids);
                    released := released + cardinality(ids);
                    UPDATE awa.rules r SET release_at = due_at
                               + make_interval(secs => r.release_gap_s * cardinality(ids))
                     WHERE r.id = holder AND r.release_gap_s IS NOT NULL;
                END IF;
            END IF;
        END IF;
        holder := (SELECT d.held_by FROM awa.deferred_jobs d WHERE d.held_by > holder
                    ORDER BY d.held_by LIMIT 1);
    END LOOP;
    RETURN released;
END $$;
