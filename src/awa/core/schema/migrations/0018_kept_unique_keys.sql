-- Rows of awa.unique_keys whose job was deleted before the end of its period (by_period). A table
-- of its own, because building an index on awa.unique_keys would hold up producers.
CREATE TABLE awa.kept_unique_keys (
    job_id     bigint PRIMARY KEY,
    key        bytea NOT NULL,
    state      text NOT NULL,  -- in which the job ended
    kept_until timestamptz NOT NULL
);
CREATE INDEX ON awa.kept_unique_keys (kept_until);
