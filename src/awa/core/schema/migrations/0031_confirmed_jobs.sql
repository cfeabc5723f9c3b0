-- The jobs that were confirmed for an operation, until its scan has ended. A block holds the ids
-- that differ only in their last 12 bits.
CREATE TABLE awa.confirmed_jobs (
    operation_id uuid NOT NULL REFERENCES awa.batch_operations ON DELETE CASCADE,
    block        bigint NOT NULL,
    ids          int8multirange NOT NULL,
    PRIMARY KEY (operation_id, block)
);

ALTER TABLE awa.batch_operations
    ADD COLUMN confirmed     bigint,  -- the number of these jobs; null: any job may be listed
    ADD COLUMN arrived_later bigint NOT NULL DEFAULT 0,  -- matching jobs that were left out
    -- Stops a leader of an older release, which doesn't know the table.
    ADD CONSTRAINT more_jobs_than_confirmed CHECK (total_matched <= confirmed) NOT VALID;
