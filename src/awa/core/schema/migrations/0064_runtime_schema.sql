-- The SCHEMA_VERSION of a runtime's program. It is null for programs up to 2.0.
ALTER TABLE awa.runtimes ADD COLUMN schema_version int;
