-- A second person approves the operations that the policy names.
-- See docs/internals/operations.md#approvals.
--
-- While a policy is in force, each new operation gets a document in `approval`, which only the
-- owner and these functions can change:
--   state                not_needed, requested, approved, rejected, expired or withdrawn
--   requested_by, login  who submitted it, as far as the database can tell
--   jobs, breakdown      the preview; null until a program has counted the jobs
--   descendants          the `jobs` that aren't selected, but change with their workflows
--   limit                the most jobs that it may list or change
--   why, expires_at      of a request
--   answered_by, answered_at, answer  who approved or rejected it, when and why

CREATE OR REPLACE TRIGGER owner_only BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE
    ON awa.approval_policies WHEN (NOT awa.is_owner()) EXECUTE FUNCTION awa.refuse_change();

CREATE OR REPLACE TRIGGER owner_only BEFORE UPDATE OF approval ON awa.batch_operations
    WHEN (NOT awa.is_owner()) EXECUTE FUNCTION awa.refuse_change();

CREATE OR REPLACE TRIGGER owner_only BEFORE INSERT ON awa.batch_operation_events FOR EACH ROW
    WHEN (new.action IN ('approval_requested', 'approved', 'rejected', 'approval_expired')
          AND NOT awa.is_owner()) EXECUTE FUNCTION awa.refuse_change();

-- Returns the policy, or no row if it is off.
CREATE OR REPLACE FUNCTION awa.approval_policy() RETURNS SETOF awa.approval_policies
LANGUAGE sql STABLE AS $$
    SELECT * FROM (SELECT * FROM awa.approval_policies ORDER BY id DESC LIMIT 1) p
     WHERE p.irreversible OR p.kinds <> '{}' OR p.more_than IS NOT NULL;
$$;

-- Returns why the policy requires an approval, or null. A kind that it names covers all operations
-- with that effect. An undo also counts as the operations that it undoes, because undoing an undo
-- repeats the first change.
-- params: the parameters of the operation, and the number of its jobs (null: unknown)
CREATE OR REPLACE FUNCTION awa.approval_reason(p_op_kind text, p_spec jsonb, p_undo_of uuid,
                                               p_jobs bigint) RETURNS text
LANGUAGE sql STABLE AS $$
    WITH RECURSIVE chain(op_kind, spec, undo_of, is_undone) AS (
        SELECT p_op_kind, p_spec, p_undo_of, false
        UNION
        SELECT o.op_kind, o.spec, o.undo_of, true
          FROM chain c JOIN awa.batch_operations o ON o.id = c.undo_of
    ), changes(op_kind, spec, is_undone) AS (
        SELECT c.op_kind, c.spec, c.is_undone FROM chain c
        UNION ALL
        SELECT u.op_kind, NULL, true
          FROM chain c, unnest(ARRAY['undo', c.spec ->> 'op_kind']) u(op_kind)
         WHERE c.undo_of IS NOT NULL
    )
    SELECT coalesce(
        CASE WHEN p.irreversible AND (awa.kind_is(p_op_kind, 'irreversible')
                                      OR p_op_kind = 'cancel' AND p_spec @> '{"running": true}')
             THEN 'it can''t be undone' END,
        (SELECT 'the policy names the kind ' || min(n.name) FROM unnest(p.kinds) n(name)
           JOIN changes c ON c.op_kind = awa.kind_named(n.name)),
        (SELECT format('the policy names the kind %s, which covers %s%s', n.name,
                       CASE WHEN c.is_undone THEN 'the undo of ' END, c.op_kind)
                || coalesce(' with a new ' || k.field, '')
           FROM unnest(p.kinds) n(name), awa.covered_by(awa.kind_named(n.name)) k, changes c
          WHERE c.op_kind = k.op_kind AND (c.is_undone OR NOT k.is_undo)
            AND (k.field IS NULL OR c.spec ->> k.field IS NOT NULL)
          ORDER BY 1 LIMIT 1),
        CASE WHEN p_jobs > p.more_than THEN format('it selects more than %s jobs', p.more_than) END)
      FROM awa.approval_policy() p;
$$;

-- Returns the role of the session, also inside a function that runs as the owner.
CREATE OR REPLACE FUNCTION awa.calling_role() RETURNS text
LANGUAGE sql STABLE RETURN coalesce(nullif(current_setting('role'), 'none'), session_user::text);

-- Returns who is acting. Only the owner and trusted roles may give a name other than their login.
CREATE OR REPLACE FUNCTION awa.acting_person(p_actor text) RETURNS text
LANGUAGE sql STABLE AS $$
    SELECT CASE WHEN p_actor IS NOT NULL AND (
                     pg_has_role(awa.calling_role(), n.nspowner, 'USAGE')
                     OR awa.calling_role() IN (SELECT unnest(p.trusted_roles)
                                                 FROM awa.approval_policy() p))
                THEN p_actor ELSE session_user::text END
      FROM pg_namespace n WHERE n.nspname = 'awa';
$$;

-- Returns the document of an operation that this session submits.
CREATE OR REPLACE FUNCTION awa.new_approval(p_actor text) RETURNS jsonb
LANGUAGE sql STABLE AS $$
    SELECT jsonb_build_object(
        'state', 'not_needed', 'requested_by', awa.acting_person(p_actor), 'login', session_user,
        'jobs', NULL, 'limit', (SELECT p.more_than FROM awa.approval_policy() p));
$$;

-- Returns the fields that turn a document into a request. It lasts until the operation is due.
CREATE OR REPLACE FUNCTION awa.new_request(p_why text, p_not_before timestamptz) RETURNS jsonb
LANGUAGE sql VOLATILE AS $$
    SELECT jsonb_build_object('state', 'requested', 'why', p_why, 'limit', 0, 'expires_at',
        greatest(least(coalesce(p_not_before, now()), '9999-01-01Z'), clock_timestamp()
            + make_interval(secs => coalesce((SELECT p.expiry_seconds FROM awa.approval_policy() p),
                                             86400))));
$$;

-- Sets the approval document of a new operation, and overwrites any that the statement supplied.
CREATE OR REPLACE FUNCTION awa.apply_policy() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    why text;
BEGIN
    IF new.finalized_at IS NOT NULL AND new.state IN ('completed', 'cancelled', 'failed') THEN
        -- The record of a rule, or a copy. The trigger end_once keeps it from running.
        new.approval := CASE WHEN awa.is_owner() THEN new.approval END;
        RETURN new;
    END IF;
    new.approval := NULL;
    IF NOT EXISTS (SELECT FROM awa.approval_policy()) THEN RETURN new; END IF;
    IF new.state <> 'pending' OR new.processed <> 0 THEN
        RAISE EXCEPTION 'under an approval policy, a new operation must be pending'
            USING ERRCODE = '42501';
    END IF;
    new.approval := awa.new_approval(new.submitted_by);
    why := awa.approval_reason(new.op_kind, new.spec, new.undo_of, NULL);
    IF why IS NOT NULL THEN
        new.approval := new.approval || awa.new_request(why, new.not_before);
        new.wait_until := new.approval ->> 'expires_at';
    END IF;
    RETURN new;
END $$;

CREATE OR REPLACE TRIGGER apply_policy BEFORE INSERT ON awa.batch_operations
    FOR EACH ROW EXECUTE FUNCTION awa.apply_policy();

-- Keeps an operation from starting without its approval, and from exceeding its limit.
-- A request waits until its expiry, so that no leader takes it.
CREATE OR REPLACE FUNCTION awa.enforce_approval() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    state constant text := new.approval ->> 'state';
    most constant bigint := new.approval ->> 'limit';
    expires_at constant timestamptz := new.approval ->> 'expires_at';
BEGIN
    IF state = 'requested' AND new.state = 'pending' THEN
        new.wait_until := expires_at;
    ELSIF state = 'requested' AND new.state IN ('cancelled', 'failed') THEN
        new.approval := new.approval || jsonb_build_object(
            'state', CASE WHEN expires_at <= clock_timestamp() THEN 'expired' ELSE 'withdrawn' END);
    ELSIF state NOT IN ('not_needed', 'approved') AND new.state NOT IN ('cancelled', 'failed') THEN
        RAISE EXCEPTION 'operation % has not been approved', new.id USING ERRCODE = '42501';
    END IF;
    IF greatest(new.total_matched, new.processed) > most OR new.processed < old.processed THEN
        RAISE EXCEPTION 'the operation is limited to % jobs by %; submit it again for a new '
                        'approval', most,
            CASE state WHEN 'approved' THEN 'its approval' ELSE 'the approval policy' END
            USING ERRCODE = '42501';
    END IF;
    RETURN new;
END $$;

CREATE OR REPLACE TRIGGER enforce_approval BEFORE UPDATE ON awa.batch_operations
    FOR EACH ROW WHEN (new.approval IS NOT NULL) EXECUTE FUNCTION awa.enforce_approval();

-- Records a request and its end as events.
CREATE OR REPLACE FUNCTION awa.note_approval() RETURNS trigger
LANGUAGE plpgsql VOLATILE SECURITY DEFINER AS $$
BEGIN
    -- Roles may execute this function, and so could attach it to a table of their own.
    IF tg_relid <> 'awa.batch_operations'::regclass THEN RETURN NULL; END IF;
    INSERT INTO awa.batch_operation_events
           (operation_id, action, actor, from_state, to_state, reason)
    SELECT new.id, e.action, e.actor, 'pending', new.state, e.reason
      FROM jsonb_to_record(new.approval) a(state text, requested_by text, why text,
                                           answered_by text, answer text),
           LATERAL (VALUES ('requested', 'approval_requested', a.requested_by, a.why),
                           ('approved', 'approved', a.answered_by, a.answer),
                           ('rejected', 'rejected', a.answered_by, a.answer),
                           ('expired', 'approval_expired', session_user::text,
                            'nobody approved it in time')) e(state, action, actor, reason)
     WHERE e.state = a.state;
    RETURN NULL;
END $$;

CREATE OR REPLACE TRIGGER note_request AFTER INSERT ON awa.batch_operations FOR EACH ROW
    WHEN (new.approval ->> 'state' = 'requested') EXECUTE FUNCTION awa.note_approval();

CREATE OR REPLACE TRIGGER note_approval AFTER UPDATE ON awa.batch_operations FOR EACH ROW
    WHEN (new.approval ->> 'state' IS DISTINCT FROM old.approval ->> 'state')
    EXECUTE FUNCTION awa.note_approval();

-- Locks and returns an operation, if the session's role may control operations.
CREATE OR REPLACE FUNCTION awa.lock_operation(p_id uuid) RETURNS awa.batch_operations
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    operation awa.batch_operations;
BEGIN
    IF NOT has_table_privilege(awa.calling_role(), 'awa.batch_operations', 'UPDATE') THEN
        RAISE EXCEPTION 'this requires the rights of an operator' USING ERRCODE = '42501';
    END IF;
    SELECT * INTO operation FROM awa.batch_operations o WHERE o.id = p_id FOR NO KEY UPDATE;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'there is no batch operation %', p_id USING ERRCODE = 'P0002';
    END IF;
    RETURN operation;
END $$;

-- Stores the preview of a pending operation, and requests an approval if it needs one. A request
-- keeps its first preview.
-- params: the operation; its jobs; their numbers by queue and state; a reason to request an approval
--         anyway, which another database of a fleet has given; the descendants of its workflows
-- The count needn't be trusted. If it is too low, the operation fails at its limit.
CREATE OR REPLACE FUNCTION awa.note_preview(p_id uuid, p_jobs bigint, p_breakdown jsonb, p_why text,
                                            p_descendants bigint DEFAULT 0) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER AS $$
DECLARE
    o constant awa.batch_operations := awa.lock_operation(p_id);
    descendants constant bigint := greatest(p_descendants, 0);
    jobs constant bigint := greatest(least(p_jobs, o.max_jobs), 0) + descendants;
    why constant text := coalesce(awa.approval_reason(o.op_kind, o.spec, o.undo_of, jobs), p_why);
    document jsonb := coalesce(o.approval, awa.new_approval(o.submitted_by));
BEGIN
    IF o.state <> 'pending' OR o.approval IS NULL AND p_why IS NULL
       OR document ->> 'jobs' IS NOT NULL AND document ->> 'state' <> 'not_needed' THEN
        RETURN;
    ELSIF document ->> 'state' = 'not_needed' AND why IS NOT NULL THEN
        document := document || awa.new_request(why, o.not_before);
    END IF;
    UPDATE awa.batch_operations b
       SET approval = document || jsonb_build_object('jobs', jobs, 'descendants', descendants,
                                                     'breakdown', p_breakdown)
     WHERE b.id = p_id;
END $$;

-- Locks an operation and returns its request. Raises an error if it has none.
CREATE OR REPLACE FUNCTION awa.lock_request(p_id uuid) RETURNS jsonb
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    request constant jsonb := (awa.lock_operation(p_id)).approval;
    state constant text := coalesce(request ->> 'state', 'not_needed');
BEGIN
    IF state <> 'requested' THEN
        RAISE EXCEPTION 'operation % doesn''t wait for an approval: %', p_id,
            CASE state WHEN 'not_needed' THEN 'it needs none' WHEN 'expired' THEN 'it has expired'
                 ELSE concat('it was ', state, ' by ' || (request ->> 'answered_by')) END
            USING ERRCODE = '55006';
    END IF;
    RETURN request;
END $$;

-- Approves another person's request. If its jobs were never counted, there is no confirmed set of
-- jobs, so the limit allows 10 % more jobs than were approved, and at least ten more.
-- params: the operation; a reason; the number of jobs to approve, which must match the
--         preview, if there is one; the actor, if a trusted role calls it
CREATE OR REPLACE FUNCTION awa.approve_batch_operation(
    id uuid, reason text DEFAULT NULL, jobs bigint DEFAULT NULL, actor text DEFAULT NULL)
RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER AS $$
DECLARE
    request constant jsonb := awa.lock_request(id);
    person constant text := awa.acting_person(actor);
    approved constant bigint := coalesce((request ->> 'jobs')::bigint, jobs);
BEGIN
    IF (request ->> 'expires_at')::timestamptz <= clock_timestamp() THEN
        RAISE EXCEPTION 'the request of operation % has expired', id
            USING ERRCODE = '55006', HINT = 'Submit the operation again.';
    ELSIF lower(person) = lower(request ->> 'requested_by') THEN
        RAISE EXCEPTION '% submitted this operation, so somebody else must approve it', person
            USING ERRCODE = '55006', HINT = format(
                'Send a colleague this command: awa bulk approve %s (The database tells '
                'people apart by their logins. A server that shares one login needs: '
                'awa bulk policy --trust-role ROLE)', id);
    ELSIF approved IS NULL OR approved < 0 THEN
        RAISE EXCEPTION 'is required, because nobody has counted the jobs of this operation'
            USING ERRCODE = '22023', COLUMN = 'jobs';
    ELSIF approved <> jobs THEN
        RAISE EXCEPTION 'the request is for % jobs, not %', approved, jobs USING ERRCODE = '55006';
    END IF;
    -- Assigning `state` fires the trigger that wakes the leader.
    UPDATE awa.batch_operations o
       SET state = o.state, wait_until = NULL, updated_at = clock_timestamp(),
           approval = request || jsonb_build_object(
               'state', 'approved', 'jobs', approved, 'limit', approved + greatest(approved / 10, 10),
               'answered_by', person, 'answered_at', clock_timestamp(),
               'answer', approve_batch_operation.reason)
     WHERE o.id = approve_batch_operation.id;
END $$;

-- Rejects a request, which cancels its operation.
-- moves: pending -> cancelled
-- params: the operation; a reason; the actor, if a trusted role calls it; how long it is kept
--         (null: the stored retention)
CREATE OR REPLACE FUNCTION awa.reject_batch_operation(
    id uuid, reason text DEFAULT NULL, actor text DEFAULT NULL,
    retention_days float8 DEFAULT NULL)
RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER AS $$
DECLARE
    request constant jsonb := awa.lock_request(id);
    now_ constant timestamptz := clock_timestamp();
BEGIN
    UPDATE awa.batch_operations o
       SET state = 'cancelled', wait_until = NULL, updated_at = now_, finalized_at = now_,
           retention_until = now_ + make_interval(
               secs => coalesce(retention_days * 86400, awa.retention_s('batch_op'))),
           approval = request || jsonb_build_object(
               'state', 'rejected', 'answered_by', awa.acting_person(actor), 'answered_at', now_,
               'answer', reject_batch_operation.reason)
     WHERE o.id = reject_batch_operation.id;
END $$;

-- Refuses a rule that would do what needs an approval. A rule can change any number of jobs.
CREATE OR REPLACE FUNCTION awa.refuse_unapproved_rule() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    IF (SELECT a.changes_jobs FROM awa.rule_actions a WHERE a.action = new.action)
       AND awa.approval_reason(new.action, new.spec, NULL, 9223372036854775807) IS NOT NULL THEN
        RAISE EXCEPTION 'the approval policy doesn''t allow a rule with the action %', new.action
            USING ERRCODE = '55006',
            HINT = 'Create a hold rule, then submit an operation for the jobs that it holds.';
    END IF;
    RETURN new;
END $$;

CREATE OR REPLACE TRIGGER refuse_unapproved BEFORE INSERT OR UPDATE OF spec, expires_at ON awa.rules
    FOR EACH ROW EXECUTE FUNCTION awa.refuse_unapproved_rule();

-- Refuses new values in a stored list while it is part of the filter of a request or an approval.
CREATE OR REPLACE FUNCTION awa.refuse_changed_list() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    IF EXISTS (SELECT FROM awa.batch_operations o
                WHERE o.state IN ('pending', 'scanning', 'running', 'paused')
                  AND o.approval ->> 'state' IN ('requested', 'approved')
                  AND awa.lists_of(o.filter) && ARRAY(SELECT DISTINCT w.list FROM written w)) THEN
        RAISE EXCEPTION 'this list belongs to an operation that needs an approval'
            USING ERRCODE = '42501';
    END IF;
    RETURN NULL;
END $$;

CREATE OR REPLACE TRIGGER refuse_added AFTER INSERT ON awa.list_values
    REFERENCING NEW TABLE AS written FOR EACH STATEMENT EXECUTE FUNCTION awa.refuse_changed_list();

CREATE OR REPLACE TRIGGER refuse_changed AFTER UPDATE ON awa.list_values
    REFERENCING NEW TABLE AS written FOR EACH STATEMENT EXECUTE FUNCTION awa.refuse_changed_list();
