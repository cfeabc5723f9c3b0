-- The search for stranded attempts: those that are open although no worker holds them.

-- The positions of all attempts that the runtime claimed before open_since and still holds. Null if
-- it doesn't report them; then the rows of awa.attempts count.
ALTER TABLE awa.runtimes ADD COLUMN held bigint[];

-- How far the claims of each lane have been checked, and which of them were still open. The
-- canonical storage has an index of running jobs, and leaves this table empty.
CREATE TABLE awa.checked_claims (
    lane_id  int PRIMARY KEY,
    claim_no bigint NOT NULL,
    open_nos bigint[] NOT NULL
) WITH (fillfactor = 50);

-- Attempts that look stranded, and those that were rescued in the last hour.
CREATE TABLE awa.stranded_attempts (
    lane_seq   bigint PRIMARY KEY,
    open_since timestamptz,  -- of the runtime, when the attempt was found
    job_id     bigint,  -- null until the rescue, like rescued_at
    rescued_at timestamptz
);
