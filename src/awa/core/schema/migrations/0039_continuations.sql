-- Neither column is a foreign key, because the earlier operations may be purged.
ALTER TABLE awa.batch_operations
    ADD COLUMN continues       uuid,  -- the operation whose remaining jobs this one changes
    ADD COLUMN first_operation uuid;  -- the operation with which these continuations began

CREATE INDEX ON awa.batch_operations (first_operation) WHERE first_operation IS NOT NULL;
