-- The time from which an operation spreads its jobs: see awa.progress_of.
ALTER TABLE awa.batch_operations ADD COLUMN spread_from timestamptz;

-- These triggers enforce `operation_id REFERENCES awa.batch_operations ON DELETE CASCADE` once per
-- statement. The foreign key ran a query for each item, which cost more than inserting it.
ALTER TABLE awa.batch_operation_items DROP CONSTRAINT batch_operation_items_operation_id_fkey;

CREATE FUNCTION awa.keep_items_with_operation() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    operation uuid;
BEGIN
    CASE TG_OP
    WHEN 'INSERT' THEN
        FOR operation IN SELECT DISTINCT a.operation_id FROM added a LOOP
            PERFORM FROM awa.batch_operations o WHERE o.id = operation FOR KEY SHARE;
            IF NOT FOUND THEN
                RAISE foreign_key_violation USING MESSAGE = 'there is no operation ' || operation;
            END IF;
        END LOOP;
    WHEN 'UPDATE' THEN
        RAISE foreign_key_violation USING MESSAGE = 'the id of an operation cannot be changed';
    WHEN 'DELETE' THEN
        DELETE FROM awa.batch_operation_items i WHERE i.operation_id = OLD.id;
    WHEN 'TRUNCATE' THEN
        DELETE FROM awa.batch_operation_items;  -- TRUNCATE fails if the caller has named both tables
    END CASE;
    RETURN NULL;
END $$;

CREATE TRIGGER check_operation AFTER INSERT ON awa.batch_operation_items
    REFERENCING NEW TABLE AS added EXECUTE FUNCTION awa.keep_items_with_operation();
CREATE TRIGGER keep_operation BEFORE UPDATE OF operation_id ON awa.batch_operation_items
    EXECUTE FUNCTION awa.keep_items_with_operation();
CREATE TRIGGER cascade_to_items AFTER DELETE OR UPDATE OF id ON awa.batch_operations
    FOR EACH ROW EXECUTE FUNCTION awa.keep_items_with_operation();
CREATE TRIGGER truncate_items AFTER TRUNCATE ON awa.batch_operations
    EXECUTE FUNCTION awa.keep_items_with_operation();
