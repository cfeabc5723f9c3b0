-- The audit trail is append-only. Triggers enforce this, whatever rights a role has on the tables.
-- Only the owner of the schema, who could also drop them, may delete recent entries.

CREATE OR REPLACE FUNCTION awa.is_owner() RETURNS boolean
LANGUAGE sql STABLE
    RETURN pg_has_role((SELECT n.nspowner FROM pg_namespace n WHERE n.nspname = 'awa'), 'USAGE');

-- Returns who acts in this transaction: the token that the server has set, or the database user.
CREATE OR REPLACE FUNCTION awa.actor() RETURNS text
LANGUAGE sql STABLE
    RETURN coalesce(nullif(current_setting('awa.actor', true), ''), session_user);

-- Returns the time before which entries may be deleted.
CREATE OR REPLACE FUNCTION awa.audit_horizon() RETURNS timestamptz
LANGUAGE sql STABLE RETURN now() - interval '90 days';

CREATE OR REPLACE FUNCTION awa.refuse_change() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    -- awa.mark_to_erase replaces the filter and the spec in the event of a purged operation,
    -- and awa.erase_rule_values the value in an event of a rule.
    IF tg_table_name IN ('batch_operation_events', 'events') AND tg_op = 'UPDATE' AND awa.is_owner()
       AND current_setting('awa.erasing', true) = 'on' THEN RETURN NULL; END IF;
    RAISE EXCEPTION 'the audit trail in awa.% is append-only', tg_table_name
        USING ERRCODE = '42501';
END $$;

CREATE OR REPLACE FUNCTION awa.stamp_entry() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    new.at := clock_timestamp();
    new.login := session_user;
    IF tg_table_name = 'batch_operation_events' THEN
        new.id := nextval('awa.batch_operation_events_id_seq');  -- decides the order
    END IF;
    RETURN new;
END $$;

DO $$
DECLARE
    trail text;
BEGIN
    FOREACH trail IN ARRAY '{batch_operation_events,events,job_changes,rule_events}'::text[] LOOP
        EXECUTE format('
            CREATE OR REPLACE TRIGGER stamp BEFORE INSERT ON awa.%1$I
                FOR EACH ROW WHEN (NOT awa.is_owner()) EXECUTE FUNCTION awa.stamp_entry();
            CREATE OR REPLACE TRIGGER append_only BEFORE UPDATE OR TRUNCATE ON awa.%1$I
                EXECUTE FUNCTION awa.refuse_change();
            CREATE OR REPLACE TRIGGER keep BEFORE DELETE ON awa.%1$I
                FOR EACH ROW WHEN (old.at >= awa.audit_horizon() AND NOT awa.is_owner())
                EXECUTE FUNCTION awa.refuse_change()', trail);
    END LOOP;
END $$;

CREATE OR REPLACE TRIGGER append_only
    BEFORE TRUNCATE OR UPDATE OF id, op_kind, filter, spec, submitted_by, submitted_at, reason,
                                 max_jobs, not_before, undo_of, hold_jobs, hold_is_default,
                                 continues, first_operation
    ON awa.batch_operations WHEN (NOT awa.is_owner()) EXECUTE FUNCTION awa.refuse_change();

CREATE OR REPLACE TRIGGER append_only
    BEFORE DELETE OR TRUNCATE OR UPDATE OF held_at, held_by, held_login, reason
    ON awa.batch_operation_holds WHEN (NOT awa.is_owner()) EXECUTE FUNCTION awa.refuse_change();

-- The row is still deleted with its operation, because a cascade runs as the owner.
CREATE OR REPLACE TRIGGER append_only BEFORE DELETE OR TRUNCATE OR UPDATE OF operation_id, max_jobs
    ON awa.fleet_operations WHEN (NOT awa.is_owner()) EXECUTE FUNCTION awa.refuse_change();

CREATE OR REPLACE TRIGGER release_once BEFORE UPDATE ON awa.batch_operation_holds
    FOR EACH ROW WHEN (old.released_at IS NOT NULL) EXECUTE FUNCTION awa.refuse_change();

CREATE OR REPLACE FUNCTION awa.stamp_hold() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    IF tg_op = 'INSERT' THEN
        new.held_at := clock_timestamp();
        new.held_login := session_user;
    END IF;
    IF new.released_at IS NOT NULL THEN
        new.released_at := clock_timestamp();
        new.released_login := session_user;
    END IF;
    RETURN new;
END $$;

CREATE OR REPLACE TRIGGER stamp BEFORE INSERT OR UPDATE ON awa.batch_operation_holds
    FOR EACH ROW WHEN (NOT awa.is_owner()) EXECUTE FUNCTION awa.stamp_hold();

CREATE OR REPLACE TRIGGER end_once
    BEFORE UPDATE OF state, started_at, finalized_at, retention_until, total_matched, processed,
                     skipped, errored
    ON awa.batch_operations FOR EACH ROW WHEN (old.finalized_at IS NOT NULL AND NOT awa.is_owner())
    EXECUTE FUNCTION awa.refuse_change();

-- Records an event for a change of state if the caller hasn't recorded one.
CREATE OR REPLACE FUNCTION awa.note_state() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    INSERT INTO awa.batch_operation_events (operation_id, actor, from_state, to_state, reason)
    SELECT new.id, session_user, old.state, new.state, 'changed with SQL'
     WHERE NOT EXISTS (SELECT FROM awa.batch_operation_events e
                        WHERE e.operation_id = new.id AND e.to_state = new.state
                          AND e.login = session_user AND e.at >= now());
    RETURN NULL;
END $$;

CREATE OR REPLACE TRIGGER note_state AFTER INSERT OR UPDATE OF state ON awa.batch_operations
    FOR EACH ROW WHEN (NOT awa.is_owner()) EXECUTE FUNCTION awa.note_state();

-- Records who deletes results of a recent operation, once per database user. Each chunk deletes
-- pending items, and operators run chunks if there is no leader.
CREATE OR REPLACE FUNCTION awa.note_deleted_items() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    INSERT INTO awa.batch_operation_events (operation_id, actor, from_state, to_state, reason)
    SELECT o.id, awa.actor(), o.state, o.state, 'deleted items' FROM awa.batch_operations o
     WHERE o.id IN (SELECT operation_id FROM deleted WHERE state <> 'pending')
       AND coalesce(o.finalized_at, now()) >= awa.audit_horizon()
       AND NOT EXISTS (SELECT FROM awa.batch_operation_events e
                        WHERE e.operation_id = o.id AND e.login = session_user
                          AND e.reason = 'deleted items');
    RETURN NULL;
END $$;

CREATE OR REPLACE TRIGGER note_deleted AFTER DELETE ON awa.batch_operation_blocks
    REFERENCING OLD TABLE AS deleted
    FOR EACH STATEMENT WHEN (NOT awa.is_owner()) EXECUTE FUNCTION awa.note_deleted_items();

-- Deletes a deleted operation's events, where the role is allowed to. If some stay, a final event
-- records what the operation was. Later calls delete them when they are old enough.
-- index: batch_operation_events (operation_id, id) and (at)
-- bound: the events of this operation, and those before the horizon
CREATE OR REPLACE FUNCTION awa.purge_events() RETURNS trigger
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off AS $$
BEGIN
    DELETE FROM awa.batch_operation_events e
     WHERE (e.at < awa.audit_horizon() OR (e.operation_id = old.id AND awa.is_owner()))
       AND NOT EXISTS (SELECT FROM awa.batch_operations o WHERE o.id = e.operation_id OFFSET 0);
    INSERT INTO awa.batch_operation_events (operation_id, actor, from_state, to_state, changes)
    SELECT old.id, awa.actor(), old.state, 'purged',
           jsonb_build_object('op_kind', old.op_kind, 'filter', old.filter, 'spec', old.spec,
                              'processed', old.processed)
     WHERE EXISTS (SELECT FROM awa.batch_operation_events e WHERE e.operation_id = old.id);
    -- Otherwise, the timeline learns of an early purge from that event.
    IF NOT FOUND AND old.retention_until > now() THEN
        PERFORM awa.add_selection_event('operation.purged', old.id, old.filter, old.spec,
                                        jsonb_build_object('op_kind', old.op_kind), NULL, NULL);
    END IF;
    RETURN NULL;
END $$;

CREATE OR REPLACE TRIGGER purge_events AFTER DELETE ON awa.batch_operations
    FOR EACH ROW EXECUTE FUNCTION awa.purge_events();

-- Records who changed a job (null: awa.actor), and deletes some old entries.
-- index: job_changes (at) and primary key
-- params: the job; the change in words; the actor; the fields for which the caller has chosen a
--         value (null: those that awa.fields_set_by finds in the words)
CREATE OR REPLACE FUNCTION awa.record_change(p_job_id bigint, p_change text, p_actor text,
                                             p_set_fields text[] DEFAULT NULL)
RETURNS void
LANGUAGE sql VOLATILE AS $$
    DELETE FROM awa.job_changes c WHERE (c.job_id, c.at) IN (
        SELECT o.job_id, o.at FROM awa.job_changes o WHERE o.at < awa.audit_horizon()
         ORDER BY o.at LIMIT 10 FOR UPDATE SKIP LOCKED);
    INSERT INTO awa.job_changes (job_id, change, actor, set_fields)
    VALUES (p_job_id, p_change, coalesce(p_actor, awa.actor()), p_set_fields);
$$;

-- Returns the fields that a change of a single job has set.
-- Releases up to 1.0.0 store only words, and the trail can't be updated. These patterns are
-- what those releases write, so they never change.
CREATE OR REPLACE FUNCTION awa.fields_set_by(p_entry awa.job_changes) RETURNS text[]
LANGUAGE sql IMMUTABLE RETURN CASE
    WHEN p_entry.set_fields IS NOT NULL THEN p_entry.set_fields
    WHEN p_entry.change LIKE 'moved % with priority _' THEN '{queue,priority}'
    WHEN p_entry.change LIKE 'moved %' THEN '{queue}'
    WHEN p_entry.change LIKE 'given priority _' THEN '{priority}'
    ELSE '{}' END;
