-- Submits a batch operation from SQL and returns its id. `submitted_by` is the session_user,
-- whatever role is set.
-- moves: nothing -> pending
-- index: batch_operations (idempotency_key)
-- params: the kind; filter and spec as JSON objects; allow_all, which confirms an empty filter; a
--         reason; the priority of the operation, 1 (first) to 4; max_rows_per_second (null: no
--         limit); an idempotency key, with which a repeated call returns the first operation;
--         not_before (null: now); max_jobs (null: no limit); hold_jobs (the jobs don't start before
--         the operation reaches them; null: the kind decides); a trial, such as
--         {"jobs": 50, "min_success": 0.9}
-- Checks the kind and the names in the filter. The runner checks the rest before it changes a job:
-- an invalid operation ends as failed, with last_error.
CREATE OR REPLACE FUNCTION awa.submit_batch_operation(
    op_kind text, filter jsonb, spec jsonb, allow_all boolean DEFAULT false,
    reason text DEFAULT NULL,
    priority int DEFAULT 2, max_rows_per_second int DEFAULT NULL, idempotency_key text DEFAULT NULL,
    not_before timestamptz DEFAULT NULL, max_jobs bigint DEFAULT NULL,
    hold_jobs boolean DEFAULT NULL, trial jsonb DEFAULT NULL) RETURNS uuid
LANGUAGE plpgsql VOLATILE AS $$
#variable_conflict use_variable
DECLARE
    submitted uuid;
    existing record;
BEGIN
    PERFORM awa.check_batch_operation(op_kind, filter, spec, coalesce(allow_all, false), priority,
                                      max_rows_per_second);
    IF max_jobs < 1 THEN
        RAISE EXCEPTION 'max_jobs must be at least 1, got %', max_jobs USING ERRCODE = '22023';
    END IF;
    -- A repeated call returns the first operation, whatever the jobs are now.
    IF NOT EXISTS (SELECT FROM awa.batch_operations o
                    WHERE o.idempotency_key = idempotency_key) THEN
        PERFORM awa.refuse_misspelt_exclusion(filter);
    END IF;
    filter := awa.with_operation_ids(filter);
    WITH stored AS (
        INSERT INTO awa.batch_operations AS o
               (op_kind, filter, spec, submitted_by, reason, priority, max_rows_per_second,
                idempotency_key, not_before, max_jobs, hold_jobs, hold_is_default, trial,
                cursor)
        VALUES (op_kind, filter, spec, session_user, reason, priority, max_rows_per_second,
                idempotency_key, not_before, max_jobs,
                coalesce(hold_jobs, awa.holds_by_default(op_kind, spec, NULL, max_jobs)),
                hold_jobs IS NULL, awa.new_trial(op_kind, trial),
                -- Only the leader can tell whether another operation takes its jobs away, and
                -- whether they have ordering keys.
                CASE WHEN op_kind = 'cancel' AND (not_before > now()) IS NOT TRUE
                     THEN '{"checks_rivals": true}'::jsonb
                     WHEN hold_jobs IS NULL AND awa.holds_by_default(op_kind, spec, NULL, max_jobs)
                     THEN '{"checks_order": true}' END)
        ON CONFLICT DO NOTHING RETURNING o.id
    )
    INSERT INTO awa.batch_operation_events (operation_id, actor, to_state, reason)
    SELECT s.id, session_user, 'pending', reason FROM stored s
    RETURNING operation_id INTO submitted;
    IF NOT EXISTS (SELECT FROM awa.leases l
                    WHERE l.name = 'maintenance' AND l.expires_at > clock_timestamp()) THEN
        RAISE WARNING 'no maintenance leader is running, so the operation waits'
            USING HINT = 'Start a worker, or run: awa maintenance run';
    END IF;
    IF submitted IS NOT NULL THEN RETURN submitted; END IF;
    SELECT o.id, o.op_kind = op_kind AND o.filter = awa.short_filter(filter) AND o.spec = spec
           AS same INTO existing
      FROM awa.batch_operations o WHERE o.idempotency_key = idempotency_key;
    IF existing.same IS NOT TRUE THEN
        RAISE EXCEPTION 'idempotency key % belongs to another request', idempotency_key
            USING ERRCODE = '23505', HINT = 'Use a new key for a new request.';
    END IF;
    RETURN existing.id;
END $$;

-- Raises an error for an invalid operation before anything is written.
CREATE OR REPLACE FUNCTION awa.check_batch_operation(
    p_op_kind text, p_filter jsonb, p_spec jsonb, p_allow_all boolean, p_priority int,
    p_rate int) RETURNS void
LANGUAGE plpgsql STABLE AS $$
DECLARE
    kinds constant text[] := (SELECT array_agg(k.name ORDER BY k.name)
                                FROM awa.batch_operation_kinds k);
    fields constant text[] := awa.filter_fields('all');
    unknown text;
BEGIN
    IF p_op_kind IS NULL OR p_op_kind <> ALL (kinds) THEN
        RAISE EXCEPTION 'unknown operation kind %', coalesce(quote_literal(p_op_kind), 'null')
            USING ERRCODE = '22023', HINT = 'Known kinds: '
                || coalesce(array_to_string(kinds, ', '), 'see the documentation') || '.';
    ELSIF coalesce(jsonb_typeof(p_filter), 'null') <> 'object'
        OR coalesce(jsonb_typeof(p_spec), 'null') <> 'object' THEN
        RAISE EXCEPTION 'filter and spec must be JSON objects' USING ERRCODE = '22023';
    ELSIF p_priority IS NULL OR p_priority NOT BETWEEN 1 AND 4 THEN
        RAISE EXCEPTION 'priority must be between 1 (first) and 4, got %',
            coalesce(p_priority::text, 'null') USING ERRCODE = '22023';
    ELSIF p_rate < 1 THEN
        RAISE EXCEPTION 'max_rows_per_second must be at least 1, got %', p_rate
            USING ERRCODE = '22023';
    END IF;
    SELECT field.key INTO unknown FROM jsonb_each(p_filter) field
     WHERE field.value = 'null' LIMIT 1;
    IF FOUND THEN
        RAISE EXCEPTION 'the field % of the filter is null', quote_literal(unknown)
            USING ERRCODE = '22023', COLUMN = 'filter',
            HINT = 'Pass a value to select by this field, or leave it out to match any job.';
    END IF;
    PERFORM awa.check_predicate(p_filter ->> 'args_match', false);
    SELECT k INTO unknown FROM jsonb_object_keys(p_filter) k WHERE k <> ALL (fields) LIMIT 1;
    IF unknown IS NOT NULL THEN
        RAISE EXCEPTION 'unknown field % in the filter', quote_literal(unknown)
            USING ERRCODE = '22023',
                HINT = 'Expected one of ' || array_to_string(fields, ', ') || '.';
    ELSIF NOT p_allow_all AND p_filter - '{ids,large_args,near_matches}'::text[] = '{}'
        AND coalesce(p_filter -> 'ids', '[]') = '[]' THEN
        RAISE EXCEPTION 'the filter is empty; without a filter, every job is changed'
            USING ERRCODE = '22023',
            HINT = 'Pass a filter, or confirm with allow_all => true that you mean every job.';
    END IF;
END $$;

-- Returns the key that signs plan tokens, or null for a role that may not read it.
CREATE OR REPLACE FUNCTION awa.plan_key() RETURNS bytea
LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF NOT has_table_privilege('awa.plan_secret', 'SELECT') THEN RETURN NULL; END IF;
    RETURN (SELECT secret FROM awa.plan_secret);
END $$;
