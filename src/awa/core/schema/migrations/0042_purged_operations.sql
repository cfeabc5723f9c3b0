-- The operations whose records were deleted. A search by operation has to tell them from those that
-- never had a part in this database, and has to notice that a continuation is gone.
CREATE TABLE awa.purged_operations (
    id uuid PRIMARY KEY,
    continues uuid,
    first_operation uuid,
    purged_at timestamptz NOT NULL DEFAULT now()
);
CREATE INDEX ON awa.purged_operations (purged_at);
CREATE INDEX ON awa.purged_operations (first_operation) WHERE first_operation IS NOT NULL;
