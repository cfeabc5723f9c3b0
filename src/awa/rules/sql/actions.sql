-- The actions of rules, and the values by which a rule can split its jobs.

-- `make schema` writes the generated parts of this file from rules/defining/definitions.py.
-- rank: the lowest applies to a job; if that one `admits`, all of them do
-- changes_jobs: it changes jobs instead of holding them
-- admits: it lets some matching jobs start, and holds the others
-- is_watched: it applies only to the values in awa.rule_values
-- fields, needs, required: what the spec may have, of which fields it needs one, and of which all
-- in_place: its change doesn't take a job out of its lane
CREATE OR REPLACE VIEW awa.rule_actions AS
SELECT * FROM (VALUES
    -- generated: actions
    ('cancel', 1, true, false, false, '{reason}'::text[], '{}'::text[],
        '{}, with an optional "reason"', '{}'::text[], false),
    ('hold', 2, false, false, false, '{}'::text[], '{}'::text[], '{}', '{}'::text[], false),
    ('move_queue', 3, true, false, false, '{queue,priority}'::text[], '{}'::text[],
        '{"queue": "slow"}, with an optional "priority"', '{queue}'::text[], false),
    ('set_priority', 3, true, false, false, '{priority}'::text[], '{}'::text[], '{"priority": 4}',
        '{priority}'::text[], false),
    ('breaker', 4, false, true, true,
        '{per,observe,failure_rate,min_attempts,max_open_seconds}'::text[], '{}'::text[],
        '{}, with an optional "per", "failure_rate", "min_attempts" and "max_open_seconds"',
        '{}'::text[], false),
    ('fair', 5, false, true, true, '{per,observe}'::text[], '{}'::text[], '{"per": "tag:tenant"}',
        '{per}'::text[], false),
    ('limit', 6, false, true, false,
        '{per,observe,max_running,rate_limit,rate_period_seconds,cost}'::text[],
        '{max_running,rate_limit}'::text[],
        '{"max_running": 2} or {"rate_limit": 100, "rate_period_seconds": 60}', '{}'::text[], false)
    -- end generated
) traits(action, rank, changes_jobs, admits, is_watched, fields, needs, example, required,
         in_place);

-- Makes the change of an action to locked jobs.
-- params: the rule with its action and spec; the jobs as awa.lock_waiting returns them
CREATE OR REPLACE FUNCTION awa.apply_action(
    p_rule uuid, p_action text, p_spec jsonb, p_ids bigint[], p_lanes int[], p_seqs bigint[],
    p_slots smallint[]) RETURNS SETOF awa.change_result
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    CASE p_action
    -- generated: changes
    WHEN 'move_queue' THEN RETURN QUERY SELECT * FROM awa.relocate(p_ids, p_lanes, p_seqs, p_slots,
        p_spec ->> 'queue', (p_spec ->> 'priority')::int);
    WHEN 'set_priority' THEN RETURN QUERY SELECT * FROM awa.relocate(p_ids, p_lanes, p_seqs,
        p_slots, p_spec ->> 'queue', (p_spec ->> 'priority')::int);
    WHEN 'cancel' THEN RETURN QUERY SELECT * FROM awa.cancel_many(p_ids, p_lanes, p_seqs, p_slots,
        coalesce(p_spec ->> 'reason', 'cancelled by rule ' || p_rule));
    -- end generated
    END CASE;
END $$;

CREATE OR REPLACE VIEW awa.active_rules AS
SELECT rule.* FROM awa.rules rule
 WHERE rule.ended_at IS NULL AND (rule.expires_at IS NULL OR rule.expires_at > clock_timestamp())
   AND (rule.begins_at IS NULL OR rule.begins_at <= clock_timestamp());

-- Returns whether a rule with this spec only reports what it would do.
CREATE OR REPLACE FUNCTION awa.observes(p_spec jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE RETURN (p_spec -> 'observe' = 'true') IS TRUE;

-- The rules that claims have to apply. A watched rule costs them nothing while it is in force for
-- no value.
CREATE OR REPLACE VIEW awa.enforced_rules AS
SELECT rule.id, rule.action, rule.spec, rule.queues, rule.guards_up_to, rule.job_ids
  FROM awa.active_rules rule
 WHERE rule.action NOT IN (SELECT traits.action FROM awa.rule_actions traits
                            WHERE traits.is_watched)
    OR NOT awa.observes(rule.spec)
       AND EXISTS (SELECT FROM awa.rule_values tracked
                    WHERE tracked.rule_id = rule.id AND tracked.state <> 'closed'
                   OFFSET 0);

-- Returns the key of a value. All jobs without a value share the key 0.
CREATE OR REPLACE FUNCTION awa.value_key(p_value text) RETURNS bigint
LANGUAGE sql IMMUTABLE RETURN coalesce(hashtextextended(p_value COLLATE "C", 0), 0);

-- The jobs that are held for a value.
-- index: deferred_jobs_held_by_value
-- The expression keeps the planner from using deferred_jobs_held, where it would read a flood of
-- another value.
CREATE OR REPLACE VIEW awa.held_by_value AS
SELECT nullif(deferred.held_by, '00000000-0000-0000-0000-000000000000') AS rule_id,
       deferred.held_key AS value_key, deferred.queue, deferred.priority, deferred.run_at,
       deferred.job_id, deferred.kind
  FROM awa.deferred_jobs deferred WHERE deferred.held_key IS NOT NULL;

-- Counts the jobs that a rule holds for a value, up to p_limit.
CREATE OR REPLACE FUNCTION awa.count_held(p_rule uuid, p_key bigint, p_limit int) RETURNS int
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT count(*) FROM (
                SELECT FROM awa.held_by_value held
                 WHERE held.rule_id = p_rule AND held.value_key = p_key
                 ORDER BY held.queue, held.priority, held.run_at, held.job_id
                 LIMIT p_limit) counted);
END $$;

-- Returns the keys for which a rule holds jobs. It starts at random, so that each gets its turn.
-- index: deferred_jobs_held_by_value
-- bound: p_limit keys, one probe for each
CREATE OR REPLACE FUNCTION awa.held_keys(p_rule uuid, p_limit int) RETURNS bigint[]
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    start constant bigint := awa.value_key(random()::text);
BEGIN
    -- Skip from key to key in the index: first above the start, and then up to it.
    RETURN ARRAY(
        SELECT next_key.value_key
          FROM (VALUES (start, 9223372036854775807), (-9223372036854775808, start)) span(low, high)
         CROSS JOIN LATERAL (
               WITH RECURSIVE walk(value_key) AS (
                   SELECT span.low
                   UNION ALL
                   SELECT held.value_key FROM walk CROSS JOIN LATERAL (
                       SELECT held.value_key FROM awa.held_by_value held
                        WHERE held.rule_id = p_rule AND held.value_key > walk.value_key
                          AND held.value_key <= span.high
                        ORDER BY held.value_key LIMIT 1) held)
               SELECT walk.value_key FROM walk OFFSET 1) next_key
         LIMIT p_limit);
END $$;

-- Returns whether a rule holds jobs of a queue: for a value, or (null) for any.
CREATE OR REPLACE FUNCTION awa.is_holding(p_rule uuid, p_key bigint, p_queue text) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF p_key IS NULL THEN
        PERFORM FROM awa.deferred_jobs deferred
          WHERE deferred.held_by = p_rule AND deferred.queue = p_queue
          ORDER BY deferred.priority, deferred.run_at, deferred.job_id LIMIT 1;
    ELSE
        PERFORM FROM awa.held_by_value held
          WHERE held.rule_id = p_rule AND held.value_key = p_key AND held.queue = p_queue
          ORDER BY held.priority, held.run_at, held.job_id LIMIT 1;
    END IF;
    RETURN FOUND;
END $$;

-- Locks and returns the first jobs that a rule holds in a queue: for a value, or (null) for any.
-- With p_kinds, it passes the jobs of other kinds.
CREATE OR REPLACE FUNCTION awa.lock_held(p_rule uuid, p_key bigint, p_queue text, p_limit bigint,
                                         p_kinds text[] DEFAULT NULL)
RETURNS bigint[]
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    IF p_key IS NULL THEN
        RETURN ARRAY(SELECT deferred.job_id FROM awa.deferred_jobs deferred
                      WHERE deferred.held_by = p_rule AND deferred.queue = p_queue
                        AND (deferred.kind = ANY (p_kinds)) IS NOT FALSE
                      ORDER BY deferred.priority, deferred.run_at, deferred.job_id LIMIT p_limit
                        FOR UPDATE SKIP LOCKED);
    END IF;
    RETURN ARRAY(SELECT held.job_id FROM awa.held_by_value held
                  WHERE held.rule_id = p_rule AND held.value_key = p_key AND held.queue = p_queue
                    AND (held.kind = ANY (p_kinds)) IS NOT FALSE
                  ORDER BY held.priority, held.run_at, held.job_id LIMIT p_limit
                    FOR UPDATE SKIP LOCKED);
END $$;

-- As awa.lock_held for a value, in all queues.
CREATE OR REPLACE FUNCTION awa.lock_held_anywhere(p_rule uuid, p_key bigint, p_limit int)
RETURNS bigint[]
LANGUAGE sql VOLATILE AS $$
    SELECT ARRAY(SELECT held.job_id FROM awa.held_by_value held
                  WHERE held.rule_id = p_rule AND held.value_key = p_key
                  ORDER BY held.queue, held.priority, held.run_at, held.job_id LIMIT p_limit
                    FOR UPDATE SKIP LOCKED);
$$;

-- Returns whether a JSON value is a number within bounds, and a whole one if that is required.
CREATE OR REPLACE FUNCTION awa.is_number(p_value jsonb, p_low numeric, p_high numeric,
                                         p_whole boolean) RETURNS boolean
LANGUAGE sql IMMUTABLE
    RETURN CASE WHEN jsonb_typeof(p_value) = 'number'
                THEN p_value::numeric >= p_low AND p_value::numeric <= p_high
                     AND (NOT p_whole OR scale(p_value::numeric) = 0) ELSE false END;

-- Returns whether meta:PATH leads into the metadata that Awa keeps for itself.
CREATE OR REPLACE FUNCTION awa.is_internal_path(p_per text) RETURNS boolean
LANGUAGE sql IMMUTABLE RETURN p_per ~ '^meta:(_awa_|celery[.]_call([.]|$))';

-- Returns whether a field of a spec may have this value.
CREATE OR REPLACE FUNCTION awa.is_spec_value(p_field text, p_value jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE RETURN CASE
    -- generated: numbers
    WHEN p_field = 'max_running' THEN awa.is_number(p_value, 1, 1000000, true)
    WHEN p_field = 'rate_limit' THEN awa.is_number(p_value, 1, 1000000000000000, true)
    WHEN p_field = 'rate_period_seconds' THEN awa.is_number(p_value, 0.1, 86400, false)
    WHEN p_field = 'failure_rate' THEN awa.is_number(p_value, 0.01, 1, false)
    WHEN p_field = 'min_attempts' THEN awa.is_number(p_value, 1, 10000, true)
    WHEN p_field = 'max_open_seconds' THEN awa.is_number(p_value, 1, 31622400, false)
    -- end generated
    WHEN p_field = 'priority' THEN awa.is_number(p_value, 1, 4, true)
    WHEN p_field = 'observe' THEN jsonb_typeof(p_value) = 'boolean'
    WHEN jsonb_typeof(p_value) <> 'string' THEN false
    WHEN p_field = 'reason' THEN true
    WHEN p_value #>> '{}' !~ '^[^[:cntrl:]]+$' OR length(p_value #>> '{}') > 200 THEN false
    WHEN p_field = 'cost' AND p_value = '"kind"' THEN false
    WHEN p_field IN ('per', 'cost') THEN NOT awa.is_internal_path(p_value #>> '{}')
         AND p_value #>> '{}'
         ~ E'^(kind|tag:[^*]*[^*:[:space:]]|(arg|context|meta):(?!\\$\\.)[^].=[*]+(\\.[^].=[*]+)*)$'
    ELSE true END;

-- Raises an error unless a claim can apply this spec.
CREATE OR REPLACE FUNCTION awa.check_rule_spec(p_action text, p_spec jsonb) RETURNS void
LANGUAGE plpgsql STABLE AS $$
DECLARE
    known constant awa.rule_actions := (
        SELECT traits FROM awa.rule_actions traits WHERE traits.action = p_action);
BEGIN
    IF known.action IS NULL THEN
        RAISE EXCEPTION 'expected one of %, got %',
            (SELECT string_agg(traits.action, ', ') FROM awa.rule_actions traits),
                quote_nullable(p_action)
            USING ERRCODE = '22023', COLUMN = 'action';
    ELSIF (CASE WHEN jsonb_typeof(p_spec) = 'object' THEN
        (known.needs = '{}' OR p_spec ?| known.needs) AND p_spec ?& known.required
        AND p_spec ? 'rate_limit' = p_spec ? 'rate_period_seconds'
        AND CASE WHEN p_spec ? 'cost' THEN p_spec ? 'rate_limit'
                 ELSE (p_spec -> 'rate_limit' <= '1000000') IS NOT FALSE END
        AND (SELECT bool_and(key = ANY (known.fields) AND awa.is_spec_value(key, value))
               FROM jsonb_each(p_spec)) IS NOT FALSE END) IS NOT TRUE THEN
        RAISE EXCEPTION 'the action % expects %, got %', p_action, known.example,
            left(p_spec::text, 200) USING ERRCODE = '22023', COLUMN = 'spec';
    END IF;
END $$;

-- Returns whether a value in this state belongs to a breaker that hasn't closed yet.
CREATE OR REPLACE FUNCTION awa.is_tripped(p_state text) RETURNS boolean
LANGUAGE sql IMMUTABLE RETURN p_state IN ('open', 'recovering', 'overdue');
