-- What happens to the jobs that rules match. Claims and the sweep both call awa.apply_rules, which
-- treats the jobs of each rule in one of three ways:
--
--   hold    They move from their lane to awa.deferred_jobs, with the rule in `held_by`.
--   change  They are cancelled or moved, and awa.rule_jobs keeps their old values for an undo.
--   admit   Those that have room or a turn stay in the lane, and the others are held.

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
SET enable_hashjoin = on SET enable_mergejoin = on AS $$
DECLARE
    batch record;
    lanes int[];
    omitted bigint[];
    diverted int8multirange := '{}';
    -- The jobs that rules may have admitted
    rules uuid[];
    seqs bigint[];
    keys bigint[];
BEGIN
    FOR batch IN SELECT * FROM awa.jobs_by_rule(p_lane, p_seqs, p_deferred) LOOP
        PERFORM awa.pause_point('rules.after_match');
        -- awa.jobs_by_rule returns a rule that doesn't win only if it couldn't be evaluated.
        IF NOT batch.wins THEN
            INSERT INTO awa.rule_jobs (rule_id, job_id, outcome, problem)
            SELECT batch.rule_id, unnest(batch.ids), 'left_alone', 'unevaluated'
                ON CONFLICT DO NOTHING;
            CONTINUE;
        ELSIF batch.admits THEN
            CONTINUE WHEN p_lane IS NULL;
            IF rules IS NOT NULL THEN  -- another rule may have held some of these jobs
                SELECT array_agg(job.id), array_agg(job.seq), array_agg(job.slot),
                       array_agg(job.key), array_agg(job.text),
                       array_agg(job.id) FILTER (WHERE job.id IN (SELECT unnest(batch.turns)))
                  INTO batch.ids, batch.seqs, batch.slots, batch.keys, batch.texts, batch.turns
                  FROM unnest(batch.ids, batch.seqs, batch.slots, batch.keys, batch.texts)
                       job(id, seq, slot, key, text)
                 WHERE NOT diverted @> job.seq;
                CONTINUE WHEN batch.ids IS NULL;
            END IF;
            rules := rules || array_fill(batch.rule_id, ARRAY[cardinality(batch.ids)]);
            seqs := seqs || batch.seqs; keys := keys || batch.keys;
            omitted := CASE WHEN batch.is_watched THEN coalesce(batch.turns, '{}') ELSE
                awa.exempt_from_limit(batch.rule_id, p_lane, batch.ids, batch.seqs, batch.keys,
                                      batch.texts, p_claim_no) END;
            CONTINUE WHEN cardinality(omitted) = cardinality(batch.ids);
            SELECT array_agg(job.id), array_agg(job.seq), array_agg(job.slot), array_agg(job.key)
              INTO batch.ids, batch.seqs, batch.slots, batch.keys
              FROM unnest(batch.ids, batch.seqs, batch.slots, batch.keys) job(id, seq, slot, key)
             WHERE job.id NOT IN (SELECT unnest(omitted));
        END IF;
        lanes := array_fill(p_lane, ARRAY[cardinality(batch.ids)]);
        diverted := diverted + (SELECT coalesce(range_agg(int8range(job_seq, job_seq + 1)), '{}')
                          FROM unnest(batch.seqs) job_seq WHERE job_seq IS NOT NULL);
        IF batch.changes_jobs THEN
            -- A claim that is confirmed later must wait after all. Others see this change at the
            -- commit, and the rule may expire before it could repeat a change that a crash has lost.
            IF current_setting('synchronous_commit') = 'off' THEN
                SET LOCAL synchronous_commit TO DEFAULT;
            END IF;
            PERFORM awa.change_by_rule(batch.rule_id, batch.ids, lanes, batch.seqs, batch.slots);
        ELSE
            PERFORM awa.hold_jobs(batch.rule_id, batch.ids, lanes, batch.seqs, batch.slots,
                                  CASE WHEN NOT batch.is_sure THEN 'unevaluated' END, batch.keys);
        END IF;
        -- Only claims release jobs of limits and fair rules, so wake a sleeping worker.
        PERFORM awa.notify_if_idle(lane.queue) FROM awa.lanes lane
          WHERE lane.lane_id = p_lane AND batch.admits AND p_claim_no IS NULL;
    END LOOP;
    -- Count the starts last, because a later rule can hold a job that an earlier one has admitted.
    IF p_claim_no IS NOT NULL AND rules IS NOT NULL THEN
        PERFORM awa.count_starts(job.rule, p_lane, array_agg(job.seq),
                                 array_agg(coalesce(job.key, 0)),
                                 p_claim_no)
           FROM unnest(rules, seqs, keys) job(rule, seq, key) WHERE NOT diverted @> job.seq
          GROUP BY job.rule;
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
    SELECT batch.*, traits.admits, traits.is_watched, traits.changes_jobs
      FROM (SELECT matched.rank, matched.rule_id, matched.action, matched.is_sure, matched.wins,
                   array_agg(matched.job_id) AS ids, array_agg(matched.lane_seq) AS seqs,
                   array_agg(matched.slot) AS slots, array_agg(matched.value_key) AS keys,
                   array_agg(matched.value) AS texts,
                   array_agg(matched.job_id) FILTER (WHERE matched.has_turn) AS turns
              FROM (SELECT * FROM awa.match_rules(p_lane, p_seqs, p_deferred) matched
                     WHERE matched.wins OR NOT matched.is_sure AND matched.action <> 'hold'
                     -- By group first, because sorting again would shuffle the jobs of a group.
                     ORDER BY matched.rank, matched.rule_id, matched.action, matched.is_sure,
                              matched.wins, matched.lane_seq, matched.job_id) matched
             GROUP BY 1, 2, 3, 4, 5) batch
      JOIN awa.rule_actions traits ON traits.action = batch.action ORDER BY 1, 2, 3, 4, 5;
END $$;

-- Parks locked available jobs for a rule. They keep their state, and with it their unique keys, and
-- give up the permits of their concurrency keys. Jobs that aren't due yet are left as they are.
-- moves: available -> available (held)
-- index: ready_entries (lane_id, lane_seq), deferred_jobs and rule_jobs primary keys
-- bound: the given rows
-- params: the rule; the jobs as awa.lock_waiting returns them; why a job is held although the rule
--         may not ask for it (null: it does); the keys of their values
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
        SELECT entry.*, span.queue, span.priority,
               coalesce((key_of ->> entry.job_id::text)::bigint, p_keys[1]) AS value_key
          FROM (SELECT * FROM awa.ranges_of(p_lanes, p_seqs, p_slots)
                  JOIN awa.lanes USING (lane_id) OFFSET 0) span
         CROSS JOIN LATERAL (SELECT entry.* FROM awa.ready_entries entry
                              WHERE entry.slot = span.slot AND entry.lane_id = span.lane_id
                                AND entry.lane_seq BETWEEN span.first_seq AND span.last_seq
                              ORDER BY entry.lane_seq OFFSET 0) entry
    ), parked AS (
        INSERT INTO awa.deferred_jobs
               (job_id, created_at, run_at, priority, attempt, max_attempts, route_shard, state,
                queue, kind, args, tags, metadata, errors, kept_columns, held_by, held_key)
        SELECT ready.job_id, ready.created_at, coalesce(ready.run_at, ready.created_at),
               ready.priority, ready.attempt, ready.max_attempts, ready.route_shard, 'available',
               ready.queue, ready.kind, ready.args, ready.tags,
               ready.metadata, ready.errors, ready.kept_columns, p_rule, ready.value_key
          FROM ready
    ), taken_over AS (
        UPDATE awa.deferred_jobs deferred SET held_by = p_rule, held_key = NULL
         WHERE deferred.job_id = ANY (awa.outside_lanes(p_ids, p_lanes))
           AND nullif(deferred.state,
                      'available') IS NULL  -- so that only the primary key is of use
           AND deferred.held_by IS DISTINCT FROM p_rule
        RETURNING deferred.job_id, deferred.attempt
    ), recorded AS (
        INSERT INTO awa.rule_jobs AS ruled
               (rule_id, job_id, outcome, problem, attempt, held_from, value_key)
        SELECT p_rule, ready.job_id, 'held', p_problem, ready.attempt,
               int8multirange(int8range(ready.lane_seq, ready.lane_seq + 1)), ready.value_key
          FROM ready
        UNION ALL
        SELECT p_rule, taken_over.job_id, 'held', p_problem, taken_over.attempt, '{}', NULL
          FROM taken_over
        ON CONFLICT (rule_id, job_id) DO UPDATE
           SET outcome = 'held', problem = excluded.problem, at = excluded.at,
               attempt = excluded.attempt, value_key = excluded.value_key,
               held_from = excluded.held_from
                   + CASE WHEN ruled.attempt = excluded.attempt THEN ruled.held_from ELSE '{}' END
    )
    SELECT array_agg(ready.job_id) AS ids, array_agg(ready.concurrency_key) AS keys INTO keyed
      FROM ready WHERE ready.concurrency_key IS NOT NULL;
    IF p_lanes[1] IS NOT NULL THEN
        PERFORM awa.leave_lanes(p_lanes, p_seqs, p_slots, 'held');
    END IF;
    IF keyed.ids IS NOT NULL THEN
        PERFORM awa.release_places(own_txid, keyed.ids, keyed.keys);
    END IF;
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
    SELECT stored.action, stored.spec INTO rule FROM awa.rules stored
     WHERE stored.id = p_rule AND stored.ended_at IS NULL
       FOR KEY SHARE SKIP LOCKED;
    IF FOUND THEN
        PERFORM awa.pause_point('rules.before_change');
        is_in_place := (SELECT traits.in_place FROM awa.rule_actions traits
                         WHERE traits.action = rule.action);
        IF is_in_place THEN  -- the claim passes these positions, so the jobs have to leave the lane
            PERFORM awa.hold_jobs(p_rule, p_ids, p_lanes, p_seqs, p_slots, NULL);
            p_lanes := array_fill(NULL::int, ARRAY[cardinality(p_ids)]);
            p_seqs := p_lanes; p_slots := p_lanes;
        END IF;
        PERFORM set_config('awa.in_bulk', 'on', true);  -- see awa.report_failed_children
        WITH due AS MATERIALIZED (  -- as the jobs were before the change
            SELECT entry.job_id, entry.run_at, entry.lane_seq, NULL::timestamptz AS since
              FROM awa.ranges_of(p_lanes, p_seqs, p_slots) span
             CROSS JOIN LATERAL (
                   SELECT entry.job_id, entry.lane_seq,
                          coalesce(entry.run_at, entry.created_at) run_at
                     FROM awa.ready_entries entry
                    WHERE entry.slot = span.slot AND entry.lane_id = span.lane_id
                      AND entry.lane_seq BETWEEN span.first_seq AND span.last_seq
                    ORDER BY entry.lane_seq OFFSET 0) entry
            UNION ALL
            SELECT deferred.job_id, awa.due_time(deferred.parent_step, deferred.run_at), NULL,
                   coalesce(deferred.first_deferred_at, deferred.deferred_at)
              FROM awa.deferred_jobs deferred
             WHERE deferred.job_id = ANY (awa.outside_lanes(p_ids, p_lanes))
        ), results AS (
            SELECT * FROM awa.apply_action(p_rule, rule.action, rule.spec, p_ids, p_lanes, p_seqs,
                                           p_slots)
        ), recorded AS (
            INSERT INTO awa.rule_jobs (rule_id, job_id, outcome, attempt, lane_id, lane_seq, slot,
                                       before, run_at, found_seq, found_deferred_at)
            SELECT p_rule, results.job_id, 'changed', results.attempt, results.lane_id,
                   results.lane_seq, results.slot, results.before,
                   due.run_at, due.lane_seq, due.since
              FROM results LEFT JOIN due ON due.job_id = results.job_id
             WHERE results.outcome = 'moved'
            ON CONFLICT (rule_id, job_id) DO UPDATE
               SET outcome = 'changed', problem = NULL, at = excluded.at, held_from = NULL,
                   attempt = excluded.attempt, lane_id = excluded.lane_id,
                   lane_seq = excluded.lane_seq, slot = excluded.slot, before = excluded.before,
                   (run_at, found_seq, found_deferred_at) = (excluded.run_at, NULL, NULL)
            RETURNING job_id
        )
        SELECT array_agg(recorded.job_id) INTO changed FROM recorded;
        PERFORM set_config('awa.in_bulk', '', true);
        IF is_in_place THEN  -- see awa.forget_hold
            UPDATE awa.deferred_jobs deferred SET state = deferred.state
             WHERE deferred.job_id = ANY (changed);
        END IF;
        IF cardinality(changed) = cardinality(p_ids) THEN RETURN; END IF;
        problem := 'unique_conflict';
    END IF;
    PERFORM awa.hold_jobs(p_rule, unchanged.ids, unchanged.lanes, unchanged.seqs, unchanged.slots,
                          problem)
       FROM awa.without_jobs(p_ids, p_lanes, p_seqs, p_slots, changed) unchanged;
END $$;

-- A held job that is changed in place may no longer match its rule. It then belongs to no rule, so
-- it is released, and the claim decides again.
CREATE OR REPLACE FUNCTION awa.forget_hold() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    -- No rule has this id, so awa.release_held releases the job.
    new.held_by := CASE new.state WHEN 'available' THEN '00000000-0000-0000-0000-000000000000' END;
    new.held_key := NULL;
    RETURN new;
END $$;

CREATE OR REPLACE TRIGGER forget_hold
    BEFORE UPDATE OF state, queue, priority, tags, args, run_at ON awa.deferred_jobs
    FOR EACH ROW WHEN (old.held_by IS NOT NULL) EXECUTE FUNCTION awa.forget_hold();
