-- A fair rule also gives turns to the larger tenants behind a flood, which aren't floods.
ALTER TABLE awa.rule_values
    ADD COLUMN is_flood boolean NOT NULL DEFAULT true,
    -- The value's waiting jobs when it began to take turns
    ADD COLUMN first_backlog int;
