-- An erasure has a row here while it has to search for the children of workflows that it has erased.
CREATE TABLE awa.descendant_searches (
    operation_id uuid PRIMARY KEY REFERENCES awa.batch_operations (id) ON DELETE CASCADE,
    after_id     bigint NOT NULL  -- the search continues after this job id
);
