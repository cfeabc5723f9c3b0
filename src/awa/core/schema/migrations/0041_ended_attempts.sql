-- An attempt that is ending, as the steps of awa.finish_with_outcomes pass it on. It leaves out the
-- job's arguments, metadata and earlier errors, which together could exceed the size of an array.
CREATE TYPE awa.ended_attempt AS (
    slot            smallint,
    lane_id         int,
    claim_no        bigint,
    lane_seq        bigint,
    claimed_at      timestamptz,
    job_id          bigint,
    kind            text,
    queue           text,
    priority        smallint,
    unique_key      bytea,
    concurrency_key text,
    parent_step     bigint,
    attempt         int,                  -- its number
    allowed         int,                  -- the job's new max_attempts
    reported        text,                 -- the outcome that the caller gave
    outcome         awa.attempt_outcome,  -- the final outcome
    closed_as       awa.attempt_outcome,  -- the outcome in the attempt's closure
    error           jsonb,
    new_metadata    jsonb,
    delay_s         float8,
    callback_id     uuid,
    expires_at      timestamptz           -- of the callback
);

-- It gets a result, which CREATE OR REPLACE can't add.
DROP FUNCTION IF EXISTS awa.lock_claims(int[], bigint[], bigint[]);
