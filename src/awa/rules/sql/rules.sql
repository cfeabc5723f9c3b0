-- Create, confirm, end and close rules.
--
--   create   Triggers check the new row and notify the workers. Later claims obey the rule.
--   confirm  The caller waits for the claims and workers that may have missed it.
--   end      Claims ignore the rule, and the leader releases its jobs (sweep.sql).
--   close    Its working state is deleted, and its changes become an operation that can be undone.
--
-- The hold of an operation is a rule too. It has the operation's id, and in `guards_up_to` the
-- highest job id that it covers. See batch/sql/holds.sql.

-- Returns whether the default of AWA_MASKED_KEYS hides an argument. The database doesn't know the
-- setting, so programs also hide the values when they read them. A test compares the two lists.
CREATE OR REPLACE FUNCTION awa.is_secret_name(p_path text) RETURNS boolean
LANGUAGE sql IMMUTABLE AS $$
    SELECT EXISTS (
        SELECT FROM (SELECT piece, lead(piece, 1, '') OVER () FROM regexp_split_to_table(
                         lower(regexp_replace(p_path, '([a-z])([A-Z])', E'\\1_\\2', 'g')),
                         '[^a-z]+') piece) pair(word, next_word)
         WHERE ARRAY[word, rtrim(word, 's'), word || next_word, rtrim(word || next_word, 's')] &&
            '{accesskey,accesstoken,apikey,apitoken,auth,authorization,authtoken,bearer,card,'
            'cardnumber,clientsecret,cookie,credential,creditcard,cvc,cvv,dsn,encryptionkey,iban,'
            'jwt,newpassword,oldpassword,otp,passphrase,passwd,password,pgpassword,pin,privatekey,'
            'pwd,refreshtoken,secret,secretkey,sessionid,sessiontoken,ssn,token}');
$$;

-- Returns whether the `per` or the `cost` of a rule names a hidden value. As a cost, a number of
-- tokens is no secret: see core/query/rule_values.py.
CREATE OR REPLACE FUNCTION awa.names_secret(p_field text, p_name text) RETURNS boolean
LANGUAGE sql IMMUTABLE
    RETURN p_name ~ '^(arg|context|meta):' AND awa.is_secret_name(CASE p_field
        WHEN 'cost' THEN regexp_replace(
            p_name, 'token(s|[_-]?(count|cost|estimate|total|usage))(?![a-z])', '_', 'gi')
        ELSE p_name END);

-- Creates a rule and returns its id. Claims obey it from the commit on. Call awa.confirm_rule
-- afterwards to wait for those that are in flight.
-- params: action, spec and filter; allow_all, which confirms an empty filter; a reason; the expiry
--         (null: never, but in 24 hours for an action that changes jobs; 'infinity': never)
CREATE OR REPLACE FUNCTION awa.create_rule(
    action text, spec jsonb, filter jsonb, allow_all boolean DEFAULT false,
    reason text DEFAULT NULL, expires_at timestamptz DEFAULT NULL) RETURNS uuid
LANGUAGE plpgsql VOLATILE AS $$
#variable_conflict use_variable
DECLARE
    created uuid;
BEGIN
    IF filter - '{large_args,near_matches}'::text[] = '{}' AND allow_all IS NOT TRUE THEN
        RAISE EXCEPTION 'the filter is empty; without a filter, the rule applies to every job'
            USING ERRCODE = '22023', COLUMN = 'filter',
            HINT = 'Pass a filter, or confirm with allow_all => true that you mean every job.';
    ELSIF awa.names_secret('per', spec ->> 'per') THEN
        RAISE EXCEPTION 'a hidden field can''t be the value of a rule'
            USING ERRCODE = '22023', COLUMN = 'per', HINT = 'Use another field, or a tag.';
    ELSIF awa.names_secret('cost', spec ->> 'cost') THEN
        RAISE EXCEPTION 'a hidden field can''t be the cost of a rule'
            USING ERRCODE = '22023', COLUMN = 'cost', HINT = 'Use another field, or a tag.';
    END IF;
    INSERT INTO awa.rules AS rule (action, spec, filter, reason, expires_at)
    VALUES (action, spec, filter, reason,
            nullif(coalesce(expires_at, (SELECT clock_timestamp() + interval '24 hours'
                                           FROM awa.rule_actions traits
                                          WHERE traits.action = action AND traits.changes_jobs)),
                   'infinity'))
    RETURNING rule.id INTO created;
    -- After the insert, whose triggers have refused an invalid filter or spec.
    PERFORM awa.refuse_misspelt_exclusion(filter);
    PERFORM awa.refuse_wrong_per(spec ->> 'per', filter);
    PERFORM awa.refuse_wrong_per(spec ->> 'cost', filter, 'cost');
    RETURN created;
END $$;

-- Returns whether core/query/filter.py accepts the value of a field, if it has the right JSON type.
CREATE OR REPLACE FUNCTION awa.is_filter_value(p_filter jsonb, p_field text) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
DECLARE
    operand constant jsonb := p_filter -> p_field;
    words constant text := p_filter ->> p_field;
    below constant text := CASE WHEN p_field ~ '_gte$'
                                THEN p_filter ->> replace(p_field, '_gte', '_lt') END;
BEGIN
    RETURN (CASE
        WHEN p_field = 'args_contains' THEN jsonb_typeof(operand) IN ('object', 'array')
                                            AND octet_length(words) <= 65536
        WHEN p_field IN ('context_in', 'metadata_in') AND jsonb_typeof(operand) = 'array' THEN (
            SELECT count(*) <= 20 AND count(DISTINCT element -> 'path') = count(*)
                   AND bool_and(CASE WHEN jsonb_typeof(element) = 'object' THEN awa.is_filter_value(
                                    jsonb_build_object(p_field, element), p_field) ELSE false END)
              FROM jsonb_array_elements(operand) element)
        WHEN p_field = 'metadata_in' AND awa.is_internal_path('meta:' || (operand ->> 'path'))
            THEN false
        WHEN p_field IN ('args_in', 'context_in', 'metadata_in')
            THEN operand - '{path,values,_awa_nested}'::text[] = '{}'
            AND jsonb_typeof(operand -> 'path') = 'string' AND length(operand ->> 'path') <= 200
            AND operand ->> 'path' ~ E'^(?!\\$\\.)[^].=[*[:cntrl:]]+(\\.[^].=[*[:cntrl:]]+)*$'
            AND CASE jsonb_typeof(operand -> 'values') WHEN 'array' THEN (
                SELECT count(*) <= 100 AND bool_and(jsonb_typeof(element) IN ('string', 'number'))
                  FROM jsonb_array_elements(operand -> 'values') element) END
        WHEN p_field ~ '^ties' THEN operand <> '[]'
            AND operand <@ to_jsonb(awa.filter_fields('ties'))
        WHEN p_field = 'exclude' THEN jsonb_array_length(operand) BETWEEN 1 AND 20
        WHEN p_field = 'large_args' THEN words = 'include'
        WHEN p_field = 'near_matches' THEN words = 'ignore'
        WHEN p_field = 'priority' THEN awa.is_number(operand, 1, 4, true)
        WHEN p_field = 'workflow_id' THEN awa.is_number(operand, 1, 9223372036854775807, true)
        WHEN p_field ~ '^attempt_' THEN awa.is_number(operand, 0, 32767, true)
                                        AND (words::int < below::int) IS NOT FALSE
        WHEN p_field ~ '_at_' THEN words ~* E'\\d:\\d\\d(\\.\\d+)? ?(Z|UTC|[-+][\\d:]+)$'
                                   AND (words::timestamptz < below::timestamptz) IS NOT FALSE
        WHEN jsonb_typeof(operand) = 'array' THEN jsonb_array_length(operand) <= 1000 AND (
            SELECT bool_and(jsonb_typeof(element) = 'string' AND element #>> '{}' ~ E'\\S')
              FROM jsonb_array_elements(operand) element)
        ELSE words ~ E'\\S' AND length(words) <= 1000 END) IS TRUE;
END $$;

-- Returns a field that a rule can't have, or can't have with its value. Null if there is none.
CREATE OR REPLACE FUNCTION awa.wrong_rule_field(p_filter jsonb) RETURNS text
LANGUAGE plpgsql STABLE AS $$
DECLARE
    fields jsonb;
BEGIN
    -- An object with all known fields, whose values have the expected JSON types.
    SELECT to_jsonb(parsed)
           || '{"queue": "", "queues": [], "args_in": {}, "exclude": [], "near_matches": ""}'
      INTO fields FROM awa.rule_filter(p_filter) parsed;
    RETURN (SELECT field.key FROM jsonb_each(p_filter) field
             WHERE NOT fields - awa.filter_fields('not_in_rules') ? field.key
                OR jsonb_typeof(field.value) <> jsonb_typeof(fields -> field.key)
                OR NOT awa.is_filter_value(p_filter, field.key) LIMIT 1);
END $$;

-- Raises an error unless claims can evaluate an exclusion. The hold of an operation may also
-- exclude states and ids.
CREATE OR REPLACE FUNCTION awa.check_exclusion(p_excluded jsonb, p_of_operation boolean)
RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    names constant text[] := ARRAY(SELECT jsonb_object_keys(p_excluded));
    exempt constant text[] :=
        CASE WHEN p_of_operation THEN '{state,states,ids,operation_id}' ELSE '{}' END;
    is_one_attempt constant boolean :=
        (p_excluded ->> 'attempt_lt')::int - (p_excluded ->> 'attempt_gte')::int = 1;
BEGIN
    PERFORM awa.check_predicate(p_excluded ->> 'args_match', true);
    IF cardinality(names) <> 1 + (is_one_attempt IS TRUE)::int
        OR names && awa.filter_fields('not_in_exclusions')
        OR coalesce(p_excluded -> 'context_in', p_excluded -> 'metadata_in') -> 1 IS NOT NULL
        OR awa.wrong_rule_field(p_excluded - exempt) IS NOT NULL THEN
        RAISE EXCEPTION 'a rule can''t exclude jobs by % with this value',
            quote_literal(array_to_string(names, ', ')) USING ERRCODE = '22023', COLUMN = 'filter';
    END IF;
END $$;

-- Checks a rule, however it is written: one that a claim can't read would stop its queues.
CREATE OR REPLACE FUNCTION awa.check_rule() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    rules_max constant int := 50;
    bad_field text;
BEGIN
    PERFORM awa.check_rule_spec(new.action, new.spec);
    IF new.expires_at <= clock_timestamp() OR new.expires_at > '9999-01-01Z' THEN
        RAISE EXCEPTION 'must lie in the future and before the year 9999, got %', new.expires_at
            USING ERRCODE = '22023', COLUMN = 'expires_at';
    ELSIF tg_op = 'UPDATE' AND new.spec -> 'per' IS DISTINCT FROM old.spec -> 'per' THEN
        RAISE EXCEPTION 'can''t be changed' USING ERRCODE = '22023', COLUMN = 'per',
            HINT = 'Create a new rule instead.';
    ELSIF new.filter = old.filter THEN
        RETURN new;
    ELSIF jsonb_typeof(new.filter) IS DISTINCT FROM 'object' THEN
        RAISE EXCEPTION 'expected a JSON object' USING ERRCODE = '22023', COLUMN = 'filter';
    END IF;
    PERFORM awa.check_predicate(new.filter ->> 'args_match', true);
    SELECT field INTO bad_field FROM unnest(awa.filter_fields('not_in_holds')) field
     WHERE new.filter ? field;
    IF bad_field IS NOT NULL THEN
        RAISE EXCEPTION 'a rule can''t select jobs by %', quote_literal(bad_field)
            USING ERRCODE = '22023', COLUMN = 'filter';
    END IF;
    BEGIN
        -- Reading the filter raises an error for a value of the wrong type.
        PERFORM to_jsonb(parsed) FROM awa.rule_filter(new.filter) parsed;
        PERFORM awa.check_exclusion(exclusion, new.guards_up_to IS NOT NULL)
           FROM jsonb_array_elements(new.filter -> 'exclude') exclusion;
        SELECT CASE WHEN named.queue IS NULL THEN named.queues
                    WHEN named.queues IS NULL OR named.queue = ANY (named.queues)
                    THEN ARRAY[named.queue]
                    ELSE '{}' END INTO new.queues
          FROM jsonb_to_record(new.filter) named(queue text, queues text[]);
    EXCEPTION WHEN data_exception THEN
        RAISE EXCEPTION '%', SQLERRM USING ERRCODE = '22023', COLUMN = 'filter';
    END;
    IF new.guards_up_to IS NOT NULL THEN RETURN new; END IF;
    bad_field := awa.wrong_rule_field(new.filter);
    IF bad_field IS NOT NULL THEN
        RAISE EXCEPTION 'a rule can''t select jobs by % with this value', quote_literal(bad_field)
            USING ERRCODE = '22023', COLUMN = 'filter';
    ELSIF (SELECT count(*) FROM awa.active_rules rule
            WHERE rule.guards_up_to IS NULL AND rule.id IS DISTINCT FROM old.id) >= rules_max THEN
        RAISE EXCEPTION 'there are % active rules, which is the maximum', rules_max
            USING ERRCODE = '55006', HINT = 'End one first: awa rule list';
    END IF;
    RETURN new;
END $$;

CREATE OR REPLACE TRIGGER check_rule BEFORE INSERT OR UPDATE OF spec, filter, expires_at
    ON awa.rules FOR EACH ROW EXECUTE FUNCTION awa.check_rule();

CREATE OR REPLACE TRIGGER append_only
    BEFORE UPDATE OF id, action, queues, reason, created_by, created_at
    ON awa.rules EXECUTE FUNCTION awa.refuse_change();

CREATE OR REPLACE TRIGGER only_of_operations
    BEFORE UPDATE OF begins_at, guards_up_to, job_ids ON awa.rules
    FOR EACH ROW WHEN (old.guards_up_to IS NULL OR new.guards_up_to IS NULL)
    EXECUTE FUNCTION awa.refuse_change();

CREATE OR REPLACE TRIGGER end_once BEFORE UPDATE OF spec, expires_at, ended_at, ended_by
                                              ON awa.rules
    FOR EACH ROW WHEN (old.ended_at IS NOT NULL) EXECUTE FUNCTION awa.refuse_change();

-- Records what happens to a rule, and tells the workers about a new rule or a changed limit. A
-- transaction can name the actor and the reason of a change in awa.actor and awa.reason.
CREATE OR REPLACE FUNCTION awa.note_rule() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    IF tg_op = 'INSERT' THEN
        INSERT INTO awa.rule_events (rule_id, event, actor, reason)
        VALUES (new.id, 'created', new.created_by, new.reason);
        PERFORM pg_notify('awa_control', '{"rules": true}');
    ELSIF new.ended_at IS NOT NULL THEN
        INSERT INTO awa.rule_events (rule_id, event, actor, reason)
        VALUES (new.id, CASE WHEN new.ended_by IS NULL THEN 'expired' ELSE 'ended' END,
                coalesce(new.ended_by, session_user), new.ended_reason);
    ELSIF (new.spec, new.filter, new.expires_at)
          IS DISTINCT FROM (old.spec, old.filter, old.expires_at) THEN
        INSERT INTO awa.rule_events (rule_id, event, actor, reason, changes)
        SELECT new.id, 'changed',
               coalesce(nullif(current_setting('awa.actor', true), ''), session_user),
               CASE WHEN new.filter <> old.filter THEN 'its declaration has another filter'
                    ELSE nullif(current_setting('awa.reason', true), '') END,
               jsonb_object_agg(field.name, jsonb_build_array(to_jsonb(old) -> field.name,
                                                              to_jsonb(new) -> field.name))
          FROM unnest('{spec,expires_at}'::text[]) field(name)
         WHERE to_jsonb(old) -> field.name <> to_jsonb(new) -> field.name;
        -- Workers sleep until the old limit has room.
        PERFORM awa.notify_if_idle(lane.queue) FROM awa.lanes lane
          WHERE new.action = 'limit' AND awa.is_holding(new.id, NULL, lane.queue);
    END IF;
    IF new.ended_at IS NULL AND awa.counts_running(new.action, new.spec) THEN
        PERFORM awa.count_running_under(new.id);
    END IF;
    RETURN NULL;
END $$;

CREATE OR REPLACE TRIGGER note_rule AFTER INSERT OR UPDATE OF spec, expires_at, ended_at
    ON awa.rules FOR EACH ROW EXECUTE FUNCTION awa.note_rule();

-- Returns the open attempts that a rule applies to, of one runtime or (null) of all that are alive.
-- Keeps no lock.
-- index: the indexes of awa.open_attempts and awa.match_rules
-- bound: the running jobs
CREATE OR REPLACE FUNCTION awa.attempts_under(p_rule uuid, p_runtime uuid)
RETURNS TABLE (runtime_id uuid, lane_id int, claim_no bigint, lane_seq bigint, value_key bigint)
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off AS $$
#variable_conflict use_column
BEGIN
    PERFORM awa.begin_ring_read();
    RETURN QUERY
    WITH open AS MATERIALIZED (
        SELECT worker.id, attempt.lane_id, attempt.claim_no, attempt.lane_seq
          FROM awa.runtimes worker,
               awa.open_attempts(worker.id, worker.open_since - interval '1 second') attempt
         WHERE worker.state = 'alive' AND worker.id = coalesce(p_runtime, worker.id)
    ), matches AS MATERIALIZED (  -- by position
        SELECT jsonb_object_agg(matched.lane_seq, matched.value_key) AS keys
          FROM (SELECT lane_id, range_agg(int8range(lane_seq, lane_seq + 1)) AS seqs
                  FROM open GROUP BY lane_id) by_lane,
               awa.match_rules(by_lane.lane_id, by_lane.seqs, NULL) matched
         WHERE matched.rule_id = p_rule AND (matched.is_sure OR matched.action = 'hold')
    )
    SELECT open.*, (matches.keys ->> open.lane_seq::text)::bigint FROM open, matches
     WHERE matches.keys ? open.lane_seq::text;
    -- Rolling the block back releases its locks, and keeps the result.
    RAISE EXCEPTION 'release the locks' USING ERRCODE = 'AW003';
EXCEPTION WHEN SQLSTATE 'AW003' THEN
    RETURN;
END $$;

-- Returns the positions of the given attempts that are still open, or null. Keeps no lock.
-- index: the indexes of awa.own_positions
CREATE OR REPLACE FUNCTION awa.still_open(
    p_lanes int[], p_claim_nos bigint[], p_seqs bigint[], OUT seqs int8multirange)
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    PERFORM awa.begin_ring_read();
    SELECT range_agg(owned.own) INTO seqs
      FROM awa.own_positions(NULL, p_lanes, p_claim_nos, p_seqs) owned;
    -- Rolling the block back releases its locks, and keeps the result.
    RAISE EXCEPTION 'release the locks' USING ERRCODE = 'AW003';
EXCEPTION WHEN SQLSTATE 'AW003' THEN
    RETURN;
END $$;

-- Counts the jobs that are running already towards a rule.
CREATE OR REPLACE FUNCTION awa.count_running_under(p_rule uuid) RETURNS void
LANGUAGE sql VOLATILE AS $$
    INSERT INTO awa.rule_attempts (rule_id, lane_seq, claim_no, lane_id, value_key)
    SELECT p_rule, attempt.lane_seq, attempt.claim_no, attempt.lane_id,
           coalesce(attempt.value_key, 0)
      FROM awa.attempts_under(p_rule, NULL) attempt
    ON CONFLICT DO NOTHING;
$$;

-- Waits until no job can start in violation of a committed rule. After timeout_s, it returns the
-- workers that may still start such a job, and (without runtime_id) sessions with uncommitted
-- claims.
-- bound: timeout_s; reads pg_locks every 2 ms while a claim is in flight
-- A claim locks awa.rules before it looks for rules, so one that missed this rule holds that lock
-- or has ended. Then only workers with a matching open attempt matter: each has to confirm that it
-- has handed back the jobs that it claimed ahead, or to end these attempts.
CREATE OR REPLACE FUNCTION awa.confirm_rule(id uuid, timeout_s float8 DEFAULT 3)
RETURNS TABLE (runtime_id uuid, host text, pid int)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    rule constant uuid := confirm_rule.id;
    until constant timestamptz := clock_timestamp() + make_interval(secs => timeout_s);
    claims text[];
    pids int[];
    open record;
    late uuid[];
BEGIN
    PERFORM awa.require_read_committed();
    -- 1. Wait for the claims in flight. The list only shrinks, because later claims see the rule.
    LOOP
        EXIT WHEN NOT has_table_privilege('pg_locks', 'SELECT');
        SELECT coalesce(array_agg(held.virtualtransaction), '{}'), array_agg(held.pid)
          INTO claims, pids
          FROM pg_locks held JOIN pg_database db ON db.oid = held.database
         WHERE db.datname = current_database() AND held.relation = 'awa.rules'::regclass
           AND held.mode = 'RowShareLock' AND held.pid IS DISTINCT FROM pg_backend_pid()
           AND (claims IS NULL OR held.virtualtransaction = ANY (claims));
        EXIT WHEN claims = '{}' OR clock_timestamp() > until;
        PERFORM pg_sleep(0.002);
    END LOOP;
    RETURN QUERY SELECT NULL::uuid, NULL::text, unnest(pids);
    -- 2. Wait for the workers that have matching attempts.
    SELECT array_agg(attempt.runtime_id) AS runtimes, array_agg(attempt.lane_id) AS lanes,
           array_agg(attempt.claim_no) AS nos, array_agg(attempt.lane_seq) AS seqs INTO open
      FROM awa.attempts_under(rule, NULL) attempt;
    WHILE open.seqs IS NOT NULL LOOP
        SELECT array_agg(DISTINCT attempt.runtime) INTO late
          FROM unnest(open.runtimes, open.seqs) attempt(runtime, seq)
         WHERE attempt.runtime NOT IN (
                   SELECT confirmed.runtime_id FROM awa.rule_confirmations confirmed
                    WHERE confirmed.rule_id = rule)
           AND attempt.seq <@ (SELECT awa.still_open(open.lanes, open.nos, open.seqs));
        EXIT WHEN late IS NULL OR clock_timestamp() > until;
        PERFORM pg_sleep(0.005);
    END LOOP;
    RETURN QUERY SELECT worker.id, worker.host, worker.pid FROM awa.runtimes worker
                  WHERE worker.id = ANY (late);
    -- Last, because claims may wait for these rows until this transaction has ended.
    PERFORM awa.count_running_under(stored.id) FROM awa.rules stored
      WHERE stored.id = rule AND stored.spec ? 'max_running';
END $$;

-- Ends a rule, and returns whether it was active. The leader then releases the jobs that it holds.
-- For a rule that has ended, it only changes the spread of the jobs that are still held.
-- index: rules primary key, deferred_jobs_held
-- bound: counts the held jobs if they are spread
-- params: id; the seconds over which to spread them (null: release them at once); a reason; the
--         actor (null: session_user)
CREATE OR REPLACE FUNCTION awa.end_rule(id uuid, spread_seconds float8 DEFAULT NULL,
                                        reason text DEFAULT NULL, actor text DEFAULT NULL)
RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    rule constant uuid := end_rule.id;
    gap_s float8;
BEGIN
    IF NOT spread_seconds BETWEEN 0 AND 366 * 86400 THEN
        RAISE EXCEPTION 'must be between 0 and 366 days, got %', spread_seconds
            USING ERRCODE = '22023', COLUMN = 'spread_seconds';
    ELSIF spread_seconds > 0 THEN
        gap_s := spread_seconds / (SELECT greatest(count(*), 1) FROM awa.deferred_jobs deferred
                                    WHERE deferred.held_by = rule);
    END IF;
    -- Repeating the call without a spread must not release everything at once.
    UPDATE awa.rules stored SET release_gap_s = gap_s, release_at = clock_timestamp()
     WHERE stored.id = rule AND spread_seconds IS NOT NULL;
    UPDATE awa.active_rules active SET ended_at = clock_timestamp(), ended_reason = end_rule.reason,
           ended_by = coalesce(actor, session_user)
     WHERE active.id = rule;
    IF FOUND THEN RETURN true; END IF;
    IF NOT EXISTS (SELECT FROM awa.rules stored WHERE stored.id = rule) THEN
        RAISE EXCEPTION 'there is no rule %', rule USING ERRCODE = 'P0002';
    END IF;
    RETURN false;
END $$;

-- Turns the changes of an ended rule into a completed batch operation with the rule's id, so that
-- they are reported and undone like the changes of any operation.
-- index: rules and rule_jobs primary keys
-- bound: the jobs that the rule has changed
-- The lock waits for the claims that are still changing jobs: see awa.change_by_rule.
CREATE OR REPLACE FUNCTION awa.close_rule(p_id uuid, p_retention_s float8) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    now_ constant timestamptz := clock_timestamp();
    rule awa.rules;
    jobs bigint;
BEGIN
    PERFORM awa.require_read_committed();
    SELECT * INTO rule FROM awa.rules stored
     WHERE stored.id = p_id AND stored.ended_at IS NOT NULL AND stored.closed_at IS NULL FOR UPDATE;
    IF NOT FOUND THEN RETURN; END IF;
    UPDATE awa.rules stored SET closed_at = now_ WHERE stored.id = p_id;
    DELETE FROM awa.rule_attempts attempt WHERE attempt.rule_id = p_id;
    DELETE FROM awa.rule_starts starts WHERE starts.rule_id = p_id;
    DELETE FROM awa.rule_reservations reserved WHERE reserved.rule_id = p_id;
    DELETE FROM awa.rule_confirmations confirmed WHERE confirmed.rule_id = p_id;
    DELETE FROM awa.rule_values tracked
     WHERE tracked.rule_id = p_id;  -- first: its events read the others
    DELETE FROM awa.rule_tallies tally WHERE tally.rule_id = p_id;
    DELETE FROM awa.rule_failures failure WHERE failure.rule_id = p_id;
    IF NOT (SELECT traits.changes_jobs FROM awa.rule_actions traits
             WHERE traits.action = rule.action) THEN
        RETURN;
    END IF;
    jobs := (SELECT count(*) FROM awa.rule_jobs ruled
              WHERE ruled.rule_id = p_id AND ruled.outcome = 'changed');
    WITH recorded_event AS (
        INSERT INTO awa.batch_operation_events (operation_id, actor, to_state, reason)
        VALUES (p_id, rule.created_by, 'completed', 'the changes of the rule with this id')
    )
    INSERT INTO awa.batch_operations
           (id, op_kind, filter, spec, state, submitted_by, submitted_at, started_at, finalized_at,
            total_matched, processed, retention_until, reason)
    VALUES (p_id, rule.action, rule.filter, rule.spec, 'completed', rule.created_by,
            rule.created_at, now_, now_, jobs, jobs, now_ + make_interval(secs => p_retention_s),
            rule.reason);
    PERFORM awa.store_items(p_id, array_agg(ROW(
                ruled.job_id, 'processed', NULL, NULL, ruled.before, ruled.lane_id, ruled.lane_seq,
                ruled.slot, ruled.attempt, ruled.found_seq, ruled.found_deferred_at, ruled.at
            )::awa.new_item))
       FROM awa.rule_jobs ruled
      WHERE ruled.rule_id = p_id AND ruled.outcome = 'changed'
      GROUP BY ruled.job_id / 4096;  -- limits the size of an array
    INSERT INTO awa.batch_operation_totals SELECT p_id, 'processed', 'changed', jobs WHERE jobs > 0;
    INSERT INTO awa.fleet_operations (operation_id, databases, left_out)
    SELECT p_id, rule.databases, '{}' WHERE rule.databases IS NOT NULL;
END $$;
