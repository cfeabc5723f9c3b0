-- The handlers of sequential jobs that may still run although their attempt has ended. A row has
-- only a hash of the concurrency key, because it can outlive the erasure of its job.
CREATE TABLE awa.stopping_handlers (
    key_hash bigint NOT NULL,
    lane_seq bigint NOT NULL,
    job_id bigint NOT NULL,
    runtime_id uuid NOT NULL,
    ended_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    PRIMARY KEY (key_hash, lane_seq)
);

-- True for a worker that deletes its rows of that table. No key waits for another worker.
-- It has no default, which PostgreSQL refuses while a function uses the row type.
ALTER TABLE awa.runtimes ADD COLUMN releases_turns boolean;
