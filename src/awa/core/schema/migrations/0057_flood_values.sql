-- A fair rule also gives turns to the larger tenants behind a flood, which aren't floods.
ALTER TABLE awa.rule_values
    ADD COLUMN is_flood boolean,
    -- The value's waiting jobs when it began to take turns
    ADD COLUMN first_backlog int;

-- Recent versions of PostgreSQL can't add a column with a default while a function's standard body
-- uses the table's row type. The table only has the values that a rule is in force for.
ALTER TABLE awa.rule_values ALTER COLUMN is_flood SET DEFAULT true;
UPDATE awa.rule_values SET is_flood = true;
ALTER TABLE awa.rule_values ALTER COLUMN is_flood SET NOT NULL;
