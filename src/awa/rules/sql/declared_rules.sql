-- Rules that programs declare in their code. As for schedules, the newest version that a live
-- worker declares is in force. A runtime lists its versions among its `schedules`, each after a
-- tab.

-- Creates the rule of a declaration, unless one of that name is active or it is refused. The id
-- follows from the declaration, so that the databases of a fleet agree on it.
CREATE OR REPLACE FUNCTION awa.create_declared_rule(p awa.rule_declarations) RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    id_ uuid;
BEGIN
    IF EXISTS (SELECT FROM awa.active_rules rule WHERE (rule.app, rule.name) = (p.app, p.name)) THEN
        RETURN false;
    END IF;
    -- An ended rule may have the id already. Hashing that id gives each database the same next one.
    LOOP
        id_ := left(encode(sha256(convert_to(concat(p.app, p.version, id_), 'UTF8')), 'hex'), 32);
        EXIT WHEN NOT EXISTS (SELECT FROM awa.rules rule WHERE rule.id = id_);
    END LOOP;
    INSERT INTO awa.rules (id, action, spec, filter, reason, app, name, version, divided_by)
    VALUES (id_, p.action, p.spec, p.filter, format('declared in the code as %s', p.name), p.app,
            p.name, p.version, p.divided_by);
    RETURN true;
EXCEPTION WHEN object_not_in_prerequisite_state THEN
    RETURN false;  -- the worker has logged it, and the leader tries again
END $$;

-- Stores a declaration of a worker that is about to start. Returns whether a rule of that name is
-- active, so that the worker's first claim obeys it.
CREATE OR REPLACE FUNCTION awa.declare_rule(p_app text, p_name text, p_version text, p_action text,
                                            p_spec jsonb, p_filter jsonb,
                                            p_divided_by int DEFAULT NULL) RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    stored awa.rule_declarations;
BEGIN
    PERFORM awa.require_read_committed();
    PERFORM pg_advisory_xact_lock(awa.declaration_lock(), 0);
    PERFORM awa.check_predicate(p_filter ->> 'args_match', true);
    INSERT INTO awa.rule_declarations (app, name, version, action, spec, filter, divided_by)
    VALUES (p_app, p_name, p_version, p_action, p_spec, p_filter, p_divided_by)
    ON CONFLICT (app, name, version) DO UPDATE SET last_declared_at = clock_timestamp()
    RETURNING * INTO stored;
    PERFORM awa.create_declared_rule(stored);
    RETURN EXISTS (SELECT FROM awa.active_rules rule WHERE (rule.app, rule.name) = (p_app, p_name));
END $$;

-- The version of each rule that should be in force.
CREATE OR REPLACE VIEW awa.wanted_rules AS
SELECT DISTINCT ON (declared.app, declared.name) declared.* FROM awa.rule_declarations declared
 WHERE EXISTS (SELECT FROM awa.runtimes worker
                WHERE worker.state = 'alive' AND worker.app = declared.app
                  AND E'\t' || declared.version = ANY (worker.schedules))
 ORDER BY declared.app, declared.name, declared.first_declared_at DESC;

-- Returns whether a rule has a declared filter, and an action whose state must survive a deploy.
CREATE OR REPLACE FUNCTION awa.may_follow_filter(p_rule awa.rules) RETURNS boolean
LANGUAGE sql STABLE AS $$
    SELECT EXISTS (SELECT FROM awa.rule_declarations declared
                     JOIN awa.rule_actions traits USING (action)
                    WHERE (declared.app, declared.name, declared.version, declared.action,
                           declared.filter)
                          = (p_rule.app, p_rule.name, p_rule.version, p_rule.action, p_rule.filter)
                      AND traits.admits AND p_rule.ended_at IS NULL);
$$;

CREATE OR REPLACE TRIGGER declared_filter BEFORE UPDATE OF filter ON awa.rules
    FOR EACH ROW WHEN (NOT awa.may_follow_filter(new)) EXECUTE FUNCTION awa.refuse_change();

-- Opens the other breakers of an app for the jobs that its changed breakers no longer cover, and
-- hands over their failures, so that they are woken after the outage.
-- index: deferred_jobs_held_by_value, the indexes of awa.failures_of_outage and awa.rule_verdicts
-- bound: 5,000 held jobs of each open value and its failures; 50,000 jobs of a rule
-- params: rules that a deploy has changed or ended in this transaction
CREATE OR REPLACE FUNCTION awa.hand_over_outages(p_rules uuid[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    changed awa.rules;
    successors uuid[];
    ids bigint[];
BEGIN
    FOR changed IN SELECT * FROM awa.rules rule
                    WHERE rule.id = ANY (p_rules) AND rule.action = 'breaker' LOOP
        successors := ARRAY(SELECT rule.id FROM awa.active_rules rule
                             WHERE rule.app = changed.app AND rule.action = 'breaker'
                               AND rule.id <> changed.id);
        CONTINUE WHEN successors = '{}';
        ids := ARRAY(SELECT affected.job_id FROM awa.rule_values tracked, LATERAL (
                         (SELECT held.job_id FROM awa.held_by_value held
                           WHERE held.rule_id = tracked.rule_id
                             AND held.value_key = tracked.value_key LIMIT 5000)
                         UNION ALL SELECT failure.job_id
                                     FROM awa.failures_of_outage(tracked) failure) affected
                      WHERE tracked.rule_id = changed.id AND awa.is_tripped(tracked.state)
                      LIMIT 50000);
        ids := ARRAY(SELECT unnest(ids) EXCEPT
                     SELECT matched.job_id
                       FROM awa.rule_verdicts(NULL, NULL, ids, ARRAY[changed.id]) matched);
        PERFORM awa.open_value(matched.rule_id, matched.value_key, min(matched.value), '-infinity')
           FROM awa.rule_verdicts(NULL, NULL, ids, successors) matched
          WHERE matched.verdict GROUP BY matched.rule_id, matched.value_key;
        INSERT INTO awa.rule_failures (rule_id, value_key, at, job_id, value, run_at, is_requested)
        SELECT matched.rule_id, matched.value_key, failure.at, failure.job_id,
               left(matched.value, 200), failure.run_at, failure.is_requested
          FROM awa.rule_verdicts(NULL, NULL, ids, successors) matched
          JOIN awa.rule_failures failure
            ON failure.job_id = matched.job_id AND failure.rule_id = changed.id
         WHERE matched.verdict;
    END LOOP;
END $$;

-- Creates, changes and ends declared rules as live workers declare them, and returns how many.
-- index: seq scan of rule_declarations and runtimes, small tables
-- While no worker of an app runs, its rules stay. A rule that admits jobs keeps its state if its
-- action and `per` stay the same. One that an operator has ended stays ended until the next worker
-- that declares it starts.
CREATE OR REPLACE FUNCTION awa.follow_declared_rules() RETURNS int
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    rule record;
    changed uuid[] := '{}';
    created int;
BEGIN
    PERFORM awa.require_read_committed();
    IF NOT EXISTS (SELECT FROM awa.rule_declarations) THEN RETURN 0; END IF;
    PERFORM pg_advisory_xact_lock(awa.declaration_lock(), 0);
    FOR rule IN
        SELECT active.id, wanted.version, wanted.spec, wanted.filter, wanted.divided_by,
               traits.admits AND (active.action, active.spec -> 'per')
               IS NOT DISTINCT FROM (wanted.action, wanted.spec -> 'per') AS is_adjusted
          FROM awa.active_rules active JOIN awa.rule_actions traits USING (action)
          LEFT JOIN awa.wanted_rules wanted ON (wanted.app, wanted.name) = (active.app, active.name)
         WHERE active.name IS NOT NULL AND active.version IS DISTINCT FROM wanted.version
           AND EXISTS (SELECT FROM awa.runtimes worker
                        WHERE worker.state = 'alive' AND worker.app = active.app
                          AND worker.schedules IS NOT NULL)
    LOOP
        -- This waits for the watcher. The next pass releases the jobs that no longer match.
        UPDATE awa.rule_sweep progress SET rules = array_remove(progress.rules, rule.id);
        IF rule.is_adjusted THEN
            UPDATE awa.active_rules active
               SET spec = rule.spec, filter = rule.filter, version = rule.version,
                   divided_by = rule.divided_by,
                   swept_at = CASE WHEN active.filter = rule.filter THEN active.swept_at END
             WHERE active.id = rule.id;
        ELSE
            UPDATE awa.rules stored SET version = NULL WHERE stored.id = rule.id;
            PERFORM awa.end_rule(rule.id, reason => CASE WHEN rule.version IS NULL
                THEN 'no running worker declares it' ELSE 'its declaration has changed' END);
        END IF;
        changed := changed || rule.id;
    END LOOP;
    DELETE FROM awa.rule_declarations declared
     WHERE declared.last_declared_at < now() - interval '1 day'
       AND NOT EXISTS (SELECT FROM awa.active_rules active
                        WHERE (active.app, active.version) = (declared.app, declared.version))
       AND NOT EXISTS (SELECT FROM awa.runtimes worker
                        WHERE worker.app = declared.app
                          AND E'\t' || declared.version = ANY (worker.schedules));
    created := (
        SELECT count(*) FILTER (WHERE awa.create_declared_rule(declared))
          FROM awa.wanted_rules wanted
          JOIN awa.rule_declarations declared USING (app, name, version)
         WHERE NOT EXISTS (SELECT FROM awa.rules stored
                            WHERE (stored.app, stored.version) = (declared.app, declared.version)
                              AND coalesce(stored.ended_at, 'infinity')
                                      > declared.last_declared_at));
    PERFORM awa.hand_over_outages(changed);
    RETURN cardinality(changed) + created;
END $$;
