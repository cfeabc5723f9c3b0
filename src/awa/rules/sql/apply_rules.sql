-- Applies the active rules to waiting jobs that the caller has locked, and returns the positions
-- whose jobs have left the lane.
-- moves: available -> available (held, or in another lane) | cancelled; scheduled | retryable ->
--        the same | cancelled
-- index: the indexes of awa.match_rules, awa.hold_jobs and awa.change_by_rule
-- bound: the given jobs
-- params: a lane and positions in it; ids of deferred jobs; the number of the claim that will take
--         the remaining positions (null: this is a sweep, which starts no job)
CREATE OR REPLACE FUNCTION awa.apply_rules(p_lane int, p_seqs int8multirange, p_deferred bigint[],
                                           p_claim_no bigint) RETURNS int8multirange
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off
SET enable_hashjoin = on SET enable_mergejoin = on SET jit = off AS $$
DECLARE
    k record;
    lanes int[];
    omitted bigint[];
    diverted int8multirange := '{}';
    -- The jobs that rules may have admitted
    rules uuid[];
    seqs bigint[];
    keys bigint[];
BEGIN
    FOR k IN SELECT * FROM awa.jobs_by_rule(p_lane, p_seqs, p_deferred) LOOP
        PERFORM awa.pause_point('rules.after_match');
        IF NOT k.wins THEN
            INSERT INTO awa.rule_jobs (rule_id, job_id, outcome, problem)
            SELECT k.rule_id, unnest(k.ids), 'left_alone', 'unevaluated' ON CONFLICT DO NOTHING;
            CONTINUE;
        ELSIF k.admits THEN
            CONTINUE WHEN p_lane IS NULL;
            IF rules IS NOT NULL THEN  -- another rule may have held some of these jobs
                SELECT array_agg(u.id), array_agg(u.seq), array_agg(u.slot), array_agg(u.key),
                       array_agg(u.text),
                       array_agg(u.id) FILTER (WHERE u.id IN (SELECT unnest(k.turns)))
                  INTO k.ids, k.seqs, k.slots, k.keys, k.texts, k.turns
                  FROM unnest(k.ids, k.seqs, k.slots, k.keys, k.texts) u(id, seq, slot, key, text)
                 WHERE NOT diverted @> u.seq;
                CONTINUE WHEN k.ids IS NULL;
            END IF;
            rules := rules || array_fill(k.rule_id, ARRAY[cardinality(k.ids)]);
            seqs := seqs || k.seqs; keys := keys || k.keys;
            omitted := CASE WHEN k.is_watched THEN coalesce(k.turns, '{}') ELSE
                awa.exempt_from_limit(k.rule_id, p_lane, k.ids, k.keys, k.texts, p_claim_no) END;
            CONTINUE WHEN cardinality(omitted) = cardinality(k.ids);
            SELECT array_agg(u.id), array_agg(u.seq), array_agg(u.slot), array_agg(u.key)
              INTO k.ids, k.seqs, k.slots, k.keys
              FROM unnest(k.ids, k.seqs, k.slots, k.keys) u(id, seq, slot, key)
             WHERE u.id NOT IN (SELECT unnest(omitted));
        END IF;
        lanes := array_fill(p_lane, ARRAY[cardinality(k.ids)]);
        diverted := diverted + (SELECT coalesce(range_agg(int8range(s, s + 1)), '{}')
                          FROM unnest(k.seqs) s WHERE s IS NOT NULL);
        IF k.changes_jobs THEN
            -- A claim that is confirmed later must wait after all. Others see this change at the
            -- commit, and the rule may expire before it could repeat a change that a crash has lost.
            IF current_setting('synchronous_commit') = 'off' THEN
                SET LOCAL synchronous_commit TO DEFAULT;
            END IF;
            PERFORM awa.change_by_rule(k.rule_id, k.ids, lanes, k.seqs, k.slots);
        ELSE
            PERFORM awa.hold_jobs(k.rule_id, k.ids, lanes, k.seqs, k.slots,
                                  CASE WHEN NOT k.is_sure THEN 'unevaluated' END, k.keys);
        END IF;
        -- Only claims release jobs of limits and fair rules, so wake a sleeping worker.
        PERFORM awa.notify_if_idle(l.queue) FROM awa.lanes l
          WHERE l.lane_id = p_lane AND k.admits AND p_claim_no IS NULL;
    END LOOP;
    IF p_claim_no IS NOT NULL AND rules IS NOT NULL THEN
        PERFORM awa.count_starts(u.rule, p_lane, array_agg(u.seq), array_agg(coalesce(u.key, 0)),
                                 p_claim_no)
           FROM unnest(rules, seqs, keys) u(rule, seq, key) WHERE NOT diverted @> u.seq
          GROUP BY u.rule;
    END IF;
    RETURN diverted;
END $$;

-- Groups the result of awa.match_rules by rule, in the order in which the rules are applied.
-- index: the indexes of awa.match_rules
-- bound: the given jobs, times the enforced rules
CREATE OR REPLACE FUNCTION awa.jobs_by_rule(p_lane int, p_seqs int8multirange, p_deferred bigint[])
RETURNS TABLE (rank int, rule_id uuid, action text, is_sure boolean, wins boolean, ids bigint[],
               seqs bigint[], slots smallint[], keys bigint[], texts text[], turns bigint[],
               admits boolean, is_watched boolean, changes_jobs boolean)
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    RETURN QUERY
    SELECT g.*, a.admits, a.is_watched, a.changes_jobs
      FROM (SELECT m.rank, m.rule_id, m.action, m.is_sure, m.wins, array_agg(m.job_id) AS ids,
                   array_agg(m.lane_seq) AS seqs, array_agg(m.slot) AS slots,
                   array_agg(m.value_key) AS keys, array_agg(m.value) AS texts,
                   array_agg(m.job_id) FILTER (WHERE m.has_turn) AS turns
              FROM (SELECT * FROM awa.match_rules(p_lane, p_seqs, p_deferred) x
                     WHERE x.wins OR NOT x.is_sure AND x.action <> 'hold'
                     ORDER BY x.lane_seq, x.job_id) m
             GROUP BY 1, 2, 3, 4, 5) g
      JOIN awa.rule_actions a ON a.action = g.action ORDER BY 1, 2, 3, 4, 5;
END $$;

-- Parks locked available jobs for a rule. They keep their state, and with it their unique keys, and
-- give up the permits of their concurrency keys. Jobs that aren't due yet are left as they are.
-- moves: available -> available (held)
-- index: ready_entries (lane_id, lane_seq), deferred_jobs and rule_jobs primary keys
-- bound: the given rows
-- params: the rule; the jobs as awa.lock_waiting returns them; why a job is held although the rule
--         may not ask for it (null: it does); the keys of their values
DROP FUNCTION IF EXISTS awa.hold_jobs(uuid, bigint[], int[], bigint[], smallint[], text);
CREATE OR REPLACE FUNCTION awa.hold_jobs(
    p_rule uuid, p_ids bigint[], p_lanes int[], p_seqs bigint[], p_slots smallint[], p_problem text,
    p_keys bigint[] DEFAULT NULL)
RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    own_txid constant xid8 := pg_current_xact_id();
    keyed record;
    -- By job id. A join could be planned as a nested loop.
    key_of constant jsonb := CASE WHEN p_keys[1] IS NOT NULL AND NOT p_keys[1] = ALL (p_keys)
                                  THEN jsonb_object(p_ids::text[], p_keys::text[]) END;
BEGIN
    WITH ready AS MATERIALIZED (
        SELECT e.*, g.queue, g.priority,
               coalesce((key_of ->> e.job_id::text)::bigint, p_keys[1]) AS value_key
          FROM (SELECT * FROM awa.ranges_of(p_lanes, p_seqs, p_slots)
                  JOIN awa.lanes USING (lane_id) OFFSET 0) g
         CROSS JOIN LATERAL (SELECT x.* FROM awa.ready_entries x
                              WHERE x.slot = g.slot AND x.lane_id = g.lane_id
                                AND x.lane_seq BETWEEN g.first_seq AND g.last_seq
                              ORDER BY x.lane_seq OFFSET 0) e
    ), parked AS (
        INSERT INTO awa.deferred_jobs
               (job_id, created_at, run_at, priority, attempt, max_attempts, route_shard, state,
                queue, kind, args, tags, metadata, errors, kept_columns, held_by, held_key)
        SELECT r.job_id, r.created_at, coalesce(r.run_at, r.created_at), r.priority, r.attempt,
               r.max_attempts, r.route_shard, 'available', r.queue, r.kind, r.args, r.tags,
               r.metadata, r.errors, r.kept_columns, p_rule, r.value_key
          FROM ready r
    ), taken_over AS (
        UPDATE awa.deferred_jobs d SET held_by = p_rule, held_key = NULL
         WHERE d.job_id = ANY (awa.outside_lanes(p_ids, p_lanes))
           AND nullif(d.state, 'available') IS NULL  -- so that only the primary key is of use
           AND d.held_by IS DISTINCT FROM p_rule
        RETURNING d.job_id, d.attempt
    ), recorded AS (
        INSERT INTO awa.rule_jobs AS c
               (rule_id, job_id, outcome, problem, attempt, held_from, value_key)
        SELECT p_rule, r.job_id, 'held', p_problem, r.attempt,
               int8multirange(int8range(r.lane_seq, r.lane_seq + 1)), r.value_key FROM ready r
        UNION ALL
        SELECT p_rule, t.job_id, 'held', p_problem, t.attempt, '{}', NULL FROM taken_over t
        ON CONFLICT (rule_id, job_id) DO UPDATE
           SET outcome = 'held', problem = excluded.problem, at = excluded.at,
               attempt = excluded.attempt, value_key = excluded.value_key,
               held_from = excluded.held_from
                   + CASE WHEN c.attempt = excluded.attempt THEN c.held_from ELSE '{}' END
    )
    SELECT array_agg(r.job_id) AS ids, array_agg(r.concurrency_key) AS keys INTO keyed
      FROM ready r WHERE r.concurrency_key IS NOT NULL;
    IF p_lanes[1] IS NOT NULL THEN PERFORM awa.leave_lanes(p_lanes, p_seqs, p_slots, 'held'); END IF;
    IF keyed.ids IS NOT NULL THEN PERFORM awa.release_places(own_txid, keyed.ids, keyed.keys); END IF;
END $$;

-- Changes locked jobs as a rule says, and records their old values. Jobs that can't be changed
-- now are held instead, and the next sweep tries again.
-- moves: the moves of awa.apply_action
-- bound: the given rows
-- params: as awa.hold_jobs
-- The lock keeps awa.close_rule from copying the changes before this transaction has ended.
CREATE OR REPLACE FUNCTION awa.change_by_rule(p_rule uuid, p_ids bigint[], p_lanes int[],
                                              p_seqs bigint[], p_slots smallint[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    rule record;
    changed bigint[];
    problem text;
    is_in_place boolean;
BEGIN
    SELECT r.action, r.spec INTO rule FROM awa.rules r WHERE r.id = p_rule AND r.ended_at IS NULL
       FOR KEY SHARE SKIP LOCKED;
    IF FOUND THEN
        PERFORM awa.pause_point('rules.before_change');
        is_in_place := (SELECT a.in_place FROM awa.rule_actions a WHERE a.action = rule.action);
        IF is_in_place THEN  -- the claim passes these positions, so the jobs have to leave the lane
            PERFORM awa.hold_jobs(p_rule, p_ids, p_lanes, p_seqs, p_slots, NULL);
            p_lanes := array_fill(NULL::int, ARRAY[cardinality(p_ids)]);
            p_seqs := p_lanes; p_slots := p_lanes;
        END IF;
        PERFORM set_config('awa.in_bulk', 'on', true);  -- see awa.report_failed_children
        WITH due AS MATERIALIZED (  -- as the jobs were before the change
            SELECT e.job_id, e.run_at, e.lane_seq, NULL::timestamptz AS since
              FROM awa.ranges_of(p_lanes, p_seqs, p_slots) g
             CROSS JOIN LATERAL (SELECT x.job_id, x.lane_seq, coalesce(x.run_at, x.created_at) run_at
                                   FROM awa.ready_entries x
                                  WHERE x.slot = g.slot AND x.lane_id = g.lane_id
                                    AND x.lane_seq BETWEEN g.first_seq AND g.last_seq
                                  ORDER BY x.lane_seq OFFSET 0) e
            UNION ALL
            SELECT d.job_id, d.run_at, NULL, coalesce(d.first_deferred_at, d.deferred_at)
              FROM awa.deferred_jobs d WHERE d.job_id = ANY (awa.outside_lanes(p_ids, p_lanes))
        ), results AS (
            SELECT * FROM awa.apply_action(p_rule, rule.action, rule.spec, p_ids, p_lanes, p_seqs,
                                           p_slots)
        ), recorded AS (
            INSERT INTO awa.rule_jobs (rule_id, job_id, outcome, attempt, lane_id, lane_seq, slot,
                                       before, run_at, found_seq, found_deferred_at)
            SELECT p_rule, d.job_id, 'changed', d.attempt, d.lane_id, d.lane_seq, d.slot, d.before,
                   u.run_at, u.lane_seq, u.since
              FROM results d LEFT JOIN due u ON u.job_id = d.job_id WHERE d.outcome = 'moved'
            ON CONFLICT (rule_id, job_id) DO UPDATE
               SET outcome = 'changed', problem = NULL, at = excluded.at, held_from = NULL,
                   attempt = excluded.attempt, lane_id = excluded.lane_id,
                   lane_seq = excluded.lane_seq, slot = excluded.slot, before = excluded.before,
                   (run_at, found_seq, found_deferred_at) = (excluded.run_at, NULL, NULL)
            RETURNING job_id
        )
        SELECT array_agg(n.job_id) INTO changed FROM recorded n;
        PERFORM set_config('awa.in_bulk', '', true);
        IF is_in_place THEN  -- see awa.forget_hold
            UPDATE awa.deferred_jobs d SET state = d.state WHERE d.job_id = ANY (changed);
        END IF;
        IF cardinality(changed) = cardinality(p_ids) THEN RETURN; END IF;
        problem := 'unique_conflict';
    END IF;
    PERFORM awa.hold_jobs(p_rule, k.ids, k.lanes, k.seqs, k.slots, problem)
       FROM awa.without_jobs(p_ids, p_lanes, p_seqs, p_slots, changed) k;
END $$;

-- A held job that is changed in place may no longer match its rule. It then belongs to no rule, so
-- it is released, and the claim decides again.
CREATE OR REPLACE FUNCTION awa.forget_hold() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    new.held_by := CASE new.state WHEN 'available' THEN '00000000-0000-0000-0000-000000000000' END;
    new.held_key := NULL;
    RETURN new;
END $$;

CREATE OR REPLACE TRIGGER forget_hold
    BEFORE UPDATE OF state, queue, priority, tags, args, run_at ON awa.deferred_jobs
    FOR EACH ROW WHEN (old.held_by IS NOT NULL) EXECUTE FUNCTION awa.forget_hold();
