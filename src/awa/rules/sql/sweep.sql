-- The sweep applies the rules to waiting jobs before a claim meets them, so that other jobs don't
-- wait behind them. It may miss jobs: claims enforce the rules, and a later pass finds the rest.

-- Applies the rules to the next waiting jobs of a lane. Returns how many rows it has read, and the
-- position at which to continue.
-- index: the indexes of awa.waiting_positions, awa.lock_waiting_set and awa.apply_rules
-- bound: p_limit rows
-- params: lane, first position, limit
CREATE OR REPLACE FUNCTION awa.sweep_lane(p_lane int, p_from bigint, p_limit int,
                                          OUT walked int, OUT next_seq bigint)
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off
SET jit = off AS $$
DECLARE
    seqs int8multirange;
    k record;
BEGIN
    SELECT * INTO walked, next_seq, seqs FROM awa.waiting_positions(p_lane, p_from, p_limit);
    IF isempty(seqs) THEN RETURN; END IF;
    -- Claims skip locked jobs, so those that would stay in the lane anyway aren't locked.
    WITH matches AS MATERIALIZED (
        SELECT x.*, x.action = 'limit' AS is_limit FROM awa.match_rules(p_lane, seqs, NULL) x
         WHERE NOT x.has_turn
    ), limited AS MATERIALIZED (
        SELECT v.* FROM (SELECT DISTINCT x.rule_id, x.value_key FROM matches x WHERE x.is_limit
                         OFFSET 0) v
         WHERE (SELECT NOT awa.observes(r.spec) FROM awa.rules r WHERE r.id = v.rule_id)
           AND (v.value_key IS NULL OR awa.is_holding(
                v.rule_id, v.value_key, (SELECT l.queue FROM awa.lanes l WHERE l.lane_id = p_lane)))
    )
    SELECT array_agg(m.job_id) AS ids, array_agg(p_lane) AS lanes, array_agg(m.lane_seq) AS seqs,
           array_agg(m.slot) AS slots INTO k
      FROM (SELECT DISTINCT x.lane_seq, x.job_id, x.slot FROM matches x
             WHERE NOT x.is_limit OR NOT x.is_sure OR (x.rule_id, coalesce(x.value_key, 0)) IN (
                       SELECT v.rule_id, coalesce(v.value_key, 0) FROM limited v)
             ORDER BY x.lane_seq) m;
    IF k.ids IS NULL THEN RETURN; END IF;
    PERFORM awa.pause_point('rules.before_sweep_locks');
    SELECT range_agg(int8range(u.seq, u.seq + 1)) INTO seqs
      FROM awa.lock_waiting_set(k.ids, k.lanes, k.seqs, k.slots) w,
           unnest(w.lanes, w.seqs) u(lane_id, seq)
     WHERE u.lane_id = p_lane;
    IF seqs IS NOT NULL THEN PERFORM awa.apply_rules(p_lane, seqs, NULL, NULL); END IF;
END $$;

-- As awa.sweep_lane, for deferred jobs in the order of their ids. Jobs that aren't due or are
-- already held are checked only for rules that change jobs, and in the first pass of a new or
-- changed rule.
-- index: deferred_jobs primary key
CREATE OR REPLACE FUNCTION awa.sweep_deferred(p_from bigint, p_limit int,
                                              OUT walked int, OUT next_id bigint)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    changes constant boolean := EXISTS (SELECT FROM awa.active_rules r
                                          JOIN awa.rule_actions a USING (action)
                                         WHERE a.changes_jobs);
    holds constant uuid[] := ARRAY(SELECT r.id FROM awa.active_rules r WHERE r.action = 'hold');
    breakers constant uuid[] := ARRAY(SELECT r.id FROM awa.active_rules r
                                       WHERE r.action = 'breaker' AND r.swept_at IS NULL);
    unswept constant uuid[] := ARRAY(SELECT r.id FROM awa.active_rules r
                                      WHERE r.name IS NOT NULL AND r.swept_at IS NULL);
    ids bigint[];
    sleeping bigint[];
    doubtful bigint[];
BEGIN
    walked := 0; next_id := p_from;
    IF NOT changes AND holds || breakers || unswept = '{}' THEN RETURN; END IF;
    SELECT count(*), coalesce(max(w.job_id) + 1, p_from),
           array_agg(w.job_id) FILTER (
               WHERE CASE WHEN changes THEN w.state <> 'waiting_external'
                          ELSE w.state = 'available' AND holds <> '{}'
                               AND (w.held_by = ANY (holds)) IS NOT TRUE END),
           array_agg(w.job_id) FILTER (WHERE w.state = 'retryable' AND breakers <> '{}'),
           array_agg(w.job_id) FILTER (WHERE w.held_by = ANY (unswept) AND w.held_by <> ALL (holds))
      INTO walked, next_id, ids, sleeping, doubtful
      FROM (SELECT d.job_id, d.state, d.held_by FROM awa.deferred_jobs d WHERE d.job_id >= p_from
             ORDER BY d.job_id LIMIT p_limit) w;
    IF sleeping IS NOT NULL THEN PERFORM awa.note_earlier_failures(breakers, sleeping); END IF;
    IF doubtful IS NOT NULL THEN PERFORM awa.release_unmatched(unswept, doubtful); END IF;
    IF ids IS NULL THEN RETURN; END IF;
    ids := ARRAY(
        SELECT k.job_id FROM (SELECT DISTINCT m.job_id FROM awa.match_rules(NULL, NULL, ids) m
                                 JOIN awa.rule_actions a USING (action)
                               WHERE NOT a.admits ORDER BY m.job_id) u
         CROSS JOIN LATERAL (SELECT d.job_id, d.state, d.held_by FROM awa.deferred_jobs d
                              WHERE d.job_id = u.job_id FOR UPDATE SKIP LOCKED) k
         WHERE k.state <> 'waiting_external');
    IF ids <> '{}' THEN PERFORM awa.apply_rules(NULL, NULL, ids, NULL); END IF;
END $$;

-- Releases the given jobs if they no longer match the rule that holds them.
-- index: deferred_jobs primary key, the indexes of awa.rule_verdicts
-- bound: the given jobs
CREATE OR REPLACE FUNCTION awa.release_unmatched(p_rules uuid[], p_ids bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE SET enable_hashjoin = on AS $$
DECLARE
    ids constant bigint[] := ARRAY(
        SELECT k.job_id
          FROM (SELECT d.job_id, d.held_by FROM awa.deferred_jobs d WHERE d.job_id = ANY (p_ids)
                EXCEPT SELECT v.job_id, v.rule_id
                         FROM awa.rule_verdicts(NULL, NULL, p_ids, p_rules) v) u
         CROSS JOIN LATERAL (SELECT d.job_id FROM awa.deferred_jobs d
                              WHERE d.job_id = u.job_id AND (d.held_by = ANY (p_rules)) IS TRUE
                                FOR UPDATE SKIP LOCKED) k);
BEGIN
    IF ids <> '{}' THEN PERFORM awa.release_jobs(ids); END IF;
END $$;

-- Continues the sweep, and returns how many rows it has read. After a full pass, it checks only new
-- jobs. The next pass begins when there is a new rule or value, or after twenty times the duration
-- of the last pass. It also runs the watcher, which a leader of the previous release wouldn't call.
-- index: the indexes of awa.watch_rules, awa.sweep_lane and awa.sweep_deferred
-- bound: p_limit rows, and one probe for each used lane with a rule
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
    IF awa.watch_rules() THEN
        -- Commit first. Claims that don't see the value yet would start the jobs behind those that
        -- the sweep has locked.
        UPDATE awa.rule_sweep s SET began_at = now_, ended_at = NULL,
               positions = awa.only_keys(s.positions, '{deferred}');
        RETURN p_limit;
    END IF;
    IF NOT in_force <@ sweep.rules OR now_ < sweep.began_at OR now_ > sweep.ended_at
       + least(greatest(20 * (sweep.ended_at - sweep.began_at), '5 s'), '10 min')
       AND sweep.ended_at IS NOT NULL THEN
        sweep.positions := '{}'; sweep.rules := in_force;
        sweep.began_at := now_; sweep.ended_at := NULL;
    END IF;
    FOR lane IN SELECT * FROM awa.used_lanes(ARRAY(
                    SELECT l.lane_id FROM awa.lanes l
                     WHERE EXISTS (SELECT FROM awa.enforced_rules r WHERE r.id = ANY (in_force)
                                      AND (r.queues IS NULL OR l.queue = ANY (r.queues)))))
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
     WHERE (s.positions, s.rules, s.began_at, s.ended_at)
           IS DISTINCT FROM (sweep.positions, sweep.rules, sweep.began_at, sweep.ended_at);
    RETURN walked;
END $$;

-- Puts held jobs, locked by the caller, at the end of their lanes, in the order in which they were
-- due. Jobs with a concurrency key wait for a permit again.
-- moves: available (held) -> available
-- index: the indexes of awa.make_ready
-- bound: the given rows
-- params: job ids; whether those without a concurrency key go to the turn lane
DROP FUNCTION IF EXISTS awa.release_jobs(bigint[]);
CREATE OR REPLACE FUNCTION awa.release_jobs(p_ids bigint[], p_ahead boolean DEFAULT false)
RETURNS void
LANGUAGE plpgsql VOLATILE
SET enable_seqscan = off SET enable_hashjoin = on SET enable_mergejoin = on SET jit = off AS $$
DECLARE
    own_txid constant xid8 := pg_current_xact_id();
    k record;
BEGIN
    SELECT array_agg(DISTINCT d.queue) AS queues,
           array_agg(d.job_id) FILTER (WHERE d.concurrency_key IS NOT NULL) AS keyed INTO k
      FROM awa.deferred_jobs d WHERE d.job_id = ANY (p_ids);
    IF k.keyed IS NOT NULL THEN
        UPDATE awa.deferred_jobs d SET held_by = NULL, held_key = NULL
         WHERE d.job_id = ANY (k.keyed);
        PERFORM awa.make_ready(own_txid, p_ids, p_ahead);
    ELSE
        PERFORM awa.enter_lanes(own_txid, p_ids, p_ahead);
    END IF;
    PERFORM awa.notify_if_idle(q) FROM unnest(k.queues) q;
END $$;

-- Releases the jobs whose rule has ended or only observes, and returns how many.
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
        IF NOT EXISTS (SELECT FROM awa.active_rules r
                        WHERE r.id = holder AND NOT awa.observes(r.spec)) THEN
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
