-- The earlier operation that an operation waits for: its id, op_kind and state.
ALTER TABLE awa.batch_operations ADD COLUMN waits_for jsonb;
