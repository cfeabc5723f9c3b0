-- A leader of an older release must refuse the operations that it doesn't understand. It rejects
-- unknown kinds, fields and values itself, and `explain_older_leader` adds the advice. If it
-- can't run any operation, awa.for_chunks makes it wait.

-- Returns whether the runner of this step is older than a schema version.
CREATE OR REPLACE FUNCTION awa.is_older_leader(p_version int) RETURNS boolean
LANGUAGE sql STABLE
    RETURN (nullif(current_setting('awa.leader_version', true), '')::int < p_version) IS TRUE;

CREATE OR REPLACE FUNCTION awa.explain_older_leader() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    IF awa.is_older_leader((SELECT max(m.version) FROM awa.schema_migrations m)) THEN
        new.last_error := 'the maintenance leader runs an older release; finish the upgrade, and '
                          'submit the operation again. The leader reported: ' || new.last_error;
    END IF;
    RETURN new;
END $$;

-- A leader checks an operation in each step, so it rejects it in the first step that it takes.
CREATE OR REPLACE TRIGGER explain_older_leader BEFORE UPDATE OF state ON awa.batch_operations
    FOR EACH ROW WHEN (new.state = 'failed' AND new.last_error NOT LIKE '%finish the upgrade%'
                       AND new.runner_instance IS DISTINCT FROM old.runner_instance)
    EXECUTE FUNCTION awa.explain_older_leader();
