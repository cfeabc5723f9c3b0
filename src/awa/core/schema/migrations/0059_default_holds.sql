-- True if the kind has decided `hold_jobs`, and false if the submitter has. Null: not recorded.
ALTER TABLE awa.batch_operations ADD COLUMN hold_is_default boolean;

-- The hold of an operation is in force from this time on. Null: since it was stored.
ALTER TABLE awa.rules ADD COLUMN begins_at timestamptz;
