-- These tables stay empty. Their locks, unlike advisory locks, need access to the schema.
CREATE TABLE awa.maintenance_gate (unused boolean);
CREATE TABLE awa.operations_gate (unused boolean);

ALTER TABLE awa.batch_operation_holds ADD COLUMN held_login text, ADD COLUMN released_login text;
