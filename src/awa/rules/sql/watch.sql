-- The watcher decides for which values a rule is in force. All its state is in the database, so the
-- next leader continues where the last one stopped.

-- Runs one step for each rule that has values, and returns whether claims have to hold another
-- value now. The caller has locked awa.rule_sweep, so there is only one watcher.
-- index: the indexes of awa.watch_breaker, awa.watch_fairness and awa.held_keys
-- bound: as these functions, for each active rule
CREATE OR REPLACE FUNCTION awa.watch_rules() RETURNS boolean
LANGUAGE plpgsql VOLATILE SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    sample_interval constant interval := '0.4 s';
    now_ constant timestamptz := clock_timestamp();
    samples constant boolean := (SELECT progress.sampled_at BETWEEN now_ - sample_interval AND now_
                                   FROM awa.rule_sweep progress) IS NOT TRUE;
    rule awa.rules;
    has_new boolean := false;
BEGIN
    FOR rule IN SELECT active.* FROM awa.active_rules active
                  JOIN awa.rule_actions traits USING (action)
                 WHERE traits.admits LOOP
        CONTINUE WHEN rule.action = 'limit'
            AND NOT EXISTS (SELECT FROM awa.rule_values tracked WHERE tracked.rule_id = rule.id);
        -- awa.close_rule waits for this lock, and then deletes the values.
        PERFORM FROM awa.rules stored WHERE stored.id = rule.id AND stored.ended_at IS NULL
            FOR KEY SHARE SKIP LOCKED;
        CONTINUE WHEN NOT FOUND;
        PERFORM awa.pause_point('rules.before_watch');
        IF rule.action = 'breaker' THEN
            has_new := awa.watch_breaker(rule) OR has_new;
        ELSIF rule.action = 'limit' THEN
            DELETE FROM awa.rule_values tracked WHERE tracked.rule_id = rule.id
               AND (tracked.due_at < now_ OR NOT awa.observes(rule.spec));
            CONTINUE;
        ELSIF samples THEN
            has_new := awa.watch_fairness(rule) OR has_new;
            UPDATE awa.rule_sweep SET sampled_at = now_;
        END IF;
        PERFORM awa.release_calm_values(rule.id);
    END LOOP;
    RETURN has_new;
END $$;

-- Releases the held jobs of values to which a watched rule no longer applies. It searches the held
-- jobs, so it also finds a job that a claim held just after the change.
-- bound: 200 values, 2,000 jobs
CREATE OR REPLACE FUNCTION awa.release_calm_values(p_rule uuid) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    values_max constant int := 200;
    jobs_max constant int := 2000;
    key_ bigint;
    ids bigint[] := '{}';
BEGIN
    FOR key_ IN SELECT candidate_key FROM unnest(awa.held_keys(p_rule, values_max)) candidate_key
                 WHERE NOT EXISTS (
                           SELECT FROM awa.rule_values tracked
                            WHERE tracked.rule_id = p_rule AND tracked.value_key = candidate_key
                              AND tracked.state <> 'closed') LOOP
        ids := ids || awa.lock_held_anywhere(p_rule, key_, jobs_max - cardinality(ids));
    END LOOP;
    IF ids <> '{}' THEN PERFORM awa.release_jobs(ids); END IF;
END $$;
