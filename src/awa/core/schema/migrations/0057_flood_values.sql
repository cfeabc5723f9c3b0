ALTER TABLE awa.rule_values
    -- True for a tenant that gets turns under a fair rule, but has only piled up behind a flood
    ADD COLUMN is_beside_flood boolean,
    -- The value's waiting jobs when it began to take turns
    ADD COLUMN first_backlog int;
