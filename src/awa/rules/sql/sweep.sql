-- The sweep applies the rules to waiting jobs before a claim meets them, so that other jobs don't
-- wait behind them. It may miss jobs: claims enforce the rules, and a later pass finds the rest.

-- Applies the rules to the next waiting jobs of a lane. Returns how many rows it has read, the
-- position at which to continue, and whether jobs have left the lane.
-- index: the indexes of awa.waiting_positions, awa.lock_waiting_set and awa.apply_rules
-- bound: p_limit rows
-- params: lane, first position, limit; rules whose jobs stay, unless another rule matches them too
CREATE OR REPLACE FUNCTION awa.sweep_lane(
    p_lane int, p_from bigint, p_limit int, p_ignored uuid[] DEFAULT NULL,
    OUT walked int, OUT next_seq bigint, OUT has_removed boolean)
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
    seqs int8multirange;
    to_lock record;
BEGIN
    has_removed := false;
    SELECT * INTO walked, next_seq, seqs FROM awa.waiting_positions(p_lane, p_from, p_limit);
    IF isempty(seqs) THEN RETURN; END IF;
    -- Claims skip locked jobs, so those that would stay in the lane anyway aren't locked.
    WITH matches AS MATERIALIZED (
        SELECT matched.*, matched.action = 'limit' AS is_limit
          FROM awa.match_rules(p_lane, seqs, NULL, p_ignored) matched
         WHERE NOT matched.has_turn
    ), limited AS MATERIALIZED (
        SELECT pair.*
          FROM (SELECT DISTINCT matches.rule_id, matches.value_key FROM matches
                 WHERE matches.is_limit
                OFFSET 0) pair
         WHERE (SELECT NOT awa.observes(rule.spec) FROM awa.rules rule WHERE rule.id = pair.rule_id)
           AND (pair.value_key IS NULL OR awa.is_holding(
                pair.rule_id, pair.value_key,
                (SELECT lane.queue FROM awa.lanes lane WHERE lane.lane_id = p_lane)))
    )
    SELECT array_agg(job.job_id) AS ids, array_agg(p_lane) AS lanes,
           array_agg(job.lane_seq) AS seqs, array_agg(job.slot) AS slots INTO to_lock
      FROM (SELECT DISTINCT matches.lane_seq, matches.job_id, matches.slot FROM matches
             WHERE NOT matches.is_limit OR NOT matches.is_sure
                OR (matches.rule_id, coalesce(matches.value_key, 0)) IN (
                          SELECT limited.rule_id, coalesce(limited.value_key, 0) FROM limited)
             ORDER BY matches.lane_seq) job;
    IF to_lock.ids IS NULL THEN RETURN; END IF;
    PERFORM awa.pause_point('rules.before_sweep_locks');
    SELECT range_agg(int8range(job.seq, job.seq + 1)) INTO seqs
      FROM awa.lock_waiting_set(to_lock.ids, to_lock.lanes, to_lock.seqs, to_lock.slots) locked,
           unnest(locked.lanes, locked.seqs) job(lane_id, seq)
     WHERE job.lane_id = p_lane;
    IF seqs IS NOT NULL THEN
        has_removed := NOT isempty(awa.apply_rules(p_lane, seqs, NULL, NULL));
    END IF;
END $$;

-- As awa.sweep_lane, for deferred jobs in the order of their ids. Jobs that aren't due or are
-- already held are checked only for rules that change jobs, and in the first pass of a new or
-- changed rule.
-- index: deferred_jobs primary key
CREATE OR REPLACE FUNCTION awa.sweep_deferred(p_from bigint, p_limit int,
                                              OUT walked int, OUT next_id bigint)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    changes constant boolean := EXISTS (SELECT FROM awa.active_rules rule
                                          JOIN awa.rule_actions traits USING (action)
                                         WHERE traits.changes_jobs);
    holds constant uuid[] := ARRAY(
        SELECT rule.id FROM awa.active_rules rule WHERE rule.action = 'hold');
    breakers constant uuid[] := ARRAY(SELECT rule.id FROM awa.active_rules rule
                                       WHERE rule.action = 'breaker' AND rule.swept_at IS NULL);
    unswept constant uuid[] := ARRAY(SELECT rule.id FROM awa.active_rules rule
                                      WHERE rule.name IS NOT NULL AND rule.swept_at IS NULL);
    ids bigint[];
    sleeping bigint[];
    doubtful bigint[];
BEGIN
    walked := 0; next_id := p_from;
    IF NOT changes AND holds || breakers || unswept = '{}' THEN RETURN; END IF;
    SELECT count(*), coalesce(max(page.job_id) + 1, p_from),
           array_agg(page.job_id) FILTER (
               WHERE CASE WHEN changes THEN page.state <> 'waiting_external'
                          ELSE page.state = 'available' AND holds <> '{}'
                               AND (page.held_by = ANY (holds)) IS NOT TRUE END),
           array_agg(page.job_id) FILTER (WHERE page.state = 'retryable' AND breakers <> '{}'),
           array_agg(page.job_id)
               FILTER (WHERE page.held_by = ANY (unswept) AND page.held_by <> ALL (holds))
      INTO walked, next_id, ids, sleeping, doubtful
      FROM (SELECT deferred.job_id, deferred.state, deferred.held_by FROM awa.deferred_jobs deferred
             WHERE deferred.job_id >= p_from
             ORDER BY deferred.job_id LIMIT p_limit) page;
    IF sleeping IS NOT NULL THEN PERFORM awa.note_earlier_failures(breakers, sleeping); END IF;
    IF doubtful IS NOT NULL THEN PERFORM awa.release_unmatched(unswept, doubtful); END IF;
    IF ids IS NULL THEN RETURN; END IF;
    ids := ARRAY(
        SELECT locked.job_id
          FROM (SELECT DISTINCT matched.job_id FROM awa.match_rules(NULL, NULL, ids) matched
                   JOIN awa.rule_actions traits USING (action)
                 WHERE NOT traits.admits ORDER BY matched.job_id) candidate
         CROSS JOIN LATERAL (
               SELECT deferred.job_id, deferred.state, deferred.held_by
                 FROM awa.deferred_jobs deferred
                WHERE deferred.job_id = candidate.job_id FOR UPDATE SKIP LOCKED) locked
         WHERE locked.state <> 'waiting_external');
    IF ids <> '{}' THEN PERFORM awa.apply_rules(NULL, NULL, ids, NULL); END IF;
END $$;

-- Releases the given jobs if they no longer match the rule that holds them.
-- index: deferred_jobs primary key, the indexes of awa.rule_verdicts
-- bound: the given jobs
CREATE OR REPLACE FUNCTION awa.release_unmatched(p_rules uuid[], p_ids bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE SET enable_hashjoin = on AS $$
DECLARE
    ids constant bigint[] := ARRAY(
        SELECT locked.job_id
          FROM (SELECT deferred.job_id, deferred.held_by FROM awa.deferred_jobs deferred
                 WHERE deferred.job_id = ANY (p_ids)
                EXCEPT SELECT matched.job_id, matched.rule_id
                         FROM awa.rule_verdicts(NULL, NULL, p_ids, p_rules) matched) unmatched
         CROSS JOIN LATERAL (
               SELECT deferred.job_id FROM awa.deferred_jobs deferred
                WHERE deferred.job_id = unmatched.job_id
                  AND (deferred.held_by = ANY (p_rules)) IS TRUE
                  FOR UPDATE SKIP LOCKED) locked);
BEGIN
    IF ids <> '{}' THEN PERFORM awa.release_jobs(ids); END IF;
END $$;

-- Continues the sweep, and returns how many rows it has read. After a full pass, it checks only new
-- jobs. The next pass begins when there is a new rule or value, or after twenty times the duration
-- of the last pass. It also runs the watcher.
-- index: the indexes of awa.watch_rules, awa.sweep_lane and awa.sweep_deferred
-- bound: p_limit rows, and one probe for each used lane with a rule
CREATE OR REPLACE FUNCTION awa.sweep_rules(p_limit int) RETURNS int
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
    now_ constant timestamptz := clock_timestamp();
    -- The hold of an operation needs no sweep: the operation itself goes through the backlog.
    in_force constant uuid[] := ARRAY(SELECT rule.id FROM awa.active_rules rule
                                       WHERE rule.guards_up_to IS NULL);
    ignored_holds uuid[];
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
        UPDATE awa.rule_sweep progress SET began_at = now_, ended_at = NULL,
               positions = awa.only_keys(progress.positions, '{deferred}');
        RETURN p_limit;
    END IF;
    IF NOT in_force <@ sweep.rules OR now_ < sweep.began_at OR now_ > sweep.ended_at
       + least(greatest(20 * (sweep.ended_at - sweep.began_at), '5 s'), '10 min')
       AND sweep.ended_at IS NOT NULL THEN
        sweep.positions := '{}'; sweep.rules := in_force;
        sweep.began_at := now_; sweep.ended_at := NULL;
    END IF;
    -- A parked job loses its place. Nobody has asked for a default hold, so only claims apply it.
    ignored_holds := awa.holds_at_full_speed(NULL) || ARRAY(
        SELECT rule.id FROM awa.active_rules rule
         WHERE rule.guards_up_to IS NOT NULL
           AND (SELECT operation.hold_is_default FROM awa.batch_operations operation
                 WHERE operation.id = rule.id));
    FOR lane IN SELECT * FROM awa.used_lanes(ARRAY(
                    SELECT queue_lane.lane_id FROM awa.lanes queue_lane
                     WHERE EXISTS (SELECT FROM awa.enforced_rules rule
                                    WHERE rule.id = ANY (in_force)
                                      AND (rule.queues IS NULL
                                           OR queue_lane.queue = ANY (rule.queues)))))
                 ORDER BY random() LOOP
        step := awa.sweep_lane(lane, coalesce((sweep.positions ->> lane::text)::bigint, 0),
                               p_limit - walked, p_ignored => ignored_holds);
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
        UPDATE awa.rules rule SET swept_at = sweep.ended_at
         WHERE rule.id IN (SELECT unswept.id FROM awa.rules unswept
                            WHERE unswept.id = ANY (sweep.rules)
                              AND unswept.swept_at IS NULL FOR NO KEY UPDATE SKIP LOCKED);
    END IF;
    UPDATE awa.rule_sweep progress SET positions = sweep.positions, rules = sweep.rules,
           began_at = sweep.began_at, ended_at = sweep.ended_at
     WHERE (progress.positions, progress.rules, progress.began_at, progress.ended_at)
           IS DISTINCT FROM (sweep.positions, sweep.rules, sweep.began_at, sweep.ended_at);
    RETURN walked;
END $$;

-- Puts held jobs, locked by the caller, at the end of their lanes, in the order in which they were
-- due. Jobs with a concurrency key wait for a permit again.
-- moves: available (held) -> available
-- index: the indexes of awa.make_ready
-- bound: the given rows
-- params: job ids; whether those without a concurrency key go to the turn lane
CREATE OR REPLACE FUNCTION awa.release_jobs(p_ids bigint[], p_ahead boolean DEFAULT false)
RETURNS void
LANGUAGE plpgsql VOLATILE
SET enable_seqscan = off SET enable_hashjoin = on SET enable_mergejoin = on AS $$
DECLARE
    own_txid constant xid8 := pg_current_xact_id();
    jobs record;
BEGIN
    SELECT array_agg(DISTINCT deferred.queue) AS queues,
           array_agg(deferred.job_id) FILTER (WHERE deferred.concurrency_key IS NOT NULL) AS keyed
      INTO jobs
      FROM awa.deferred_jobs deferred WHERE deferred.job_id = ANY (p_ids);
    IF jobs.keyed IS NOT NULL THEN
        UPDATE awa.deferred_jobs deferred SET held_by = NULL, held_key = NULL
         WHERE deferred.job_id = ANY (jobs.keyed);
        PERFORM awa.make_ready(own_txid, p_ids, p_ahead);
    ELSE
        PERFORM awa.enter_lanes(own_txid, p_ids, p_ahead);
    END IF;
    PERFORM awa.announce_jobs(queue_name) FROM unnest(jobs.queues) queue_name;
END $$;

-- Releases the jobs whose rule has ended or only observes, and returns how many.
-- moves: available (held) -> available
-- index: deferred_jobs_held
-- bound: p_limit jobs, and one probe for each rule that holds jobs
-- It starts from the jobs, so it also finds one that a claim held just after its rule had ended. A
-- spread that has fallen behind is postponed, because overdue jobs would all start at once.
CREATE OR REPLACE FUNCTION awa.release_held(p_limit int) RETURNS int
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off SET enable_bitmapscan = off AS $$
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
    -- Jump from one rule to the next in the index, without reading their jobs.
    holder := (SELECT deferred.held_by FROM awa.deferred_jobs deferred
                WHERE deferred.held_by IS NOT NULL
                ORDER BY deferred.held_by LIMIT 1);
    WHILE holder IS NOT NULL AND released < p_limit LOOP
        IF NOT EXISTS (SELECT FROM awa.active_rules active
                        WHERE active.id = holder AND NOT awa.observes(active.spec)) THEN
            -- One release at a time, to keep the order.
            SELECT stored.release_gap_s, stored.release_at INTO rule FROM awa.rules stored
             WHERE stored.id = holder
               FOR NO KEY UPDATE SKIP LOCKED;
            IF FOUND OR NOT EXISTS (SELECT FROM awa.rules stored WHERE stored.id = holder) THEN
                due_at := greatest(rule.release_at, now_ - interval '2 s');
                -- Without a spread the gap is null, which `least` ignores.
                wanted := greatest(0, least(p_limit - released,
                    floor(extract(epoch FROM now_ - due_at) / rule.release_gap_s) + 1));
                ids := ARRAY(SELECT deferred.job_id FROM awa.deferred_jobs deferred
                              WHERE deferred.held_by = holder
                              ORDER BY deferred.queue, deferred.priority, deferred.run_at,
                                       deferred.job_id LIMIT wanted
                                FOR UPDATE SKIP LOCKED);
                IF ids <> '{}' THEN
                    PERFORM awa.pause_point('rules.before_release');
                    PERFORM awa.release_jobs(ids);
                    released := released + cardinality(ids);
                    UPDATE awa.rules stored SET release_at = due_at
                               + make_interval(secs => stored.release_gap_s * cardinality(ids))
                     WHERE stored.id = holder AND stored.release_gap_s IS NOT NULL;
                END IF;
            END IF;
        END IF;
        holder := (SELECT deferred.held_by FROM awa.deferred_jobs deferred
                    WHERE deferred.held_by > holder
                    ORDER BY deferred.held_by LIMIT 1);
    END LOOP;
    RETURN released;
END $$;
