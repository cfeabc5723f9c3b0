-- Marks a batch operation as one part of an operation that spans the databases of a fleet.
CREATE TABLE awa.fleet_operations (
    operation_id uuid PRIMARY KEY REFERENCES awa.batch_operations ON DELETE CASCADE,
    databases    text[] NOT NULL,  -- all that should have a part
    left_out     text[] NOT NULL,  -- those whose part is known not to be submitted
    max_jobs     bigint            -- of all parts together
);

-- Every node number that the fleet has used. `awa migrate` writes the same rows to each database.
CREATE TABLE awa.fleet_members (
    node int PRIMARY KEY,
    name text NOT NULL
);
