-- Standing rules: a filter and an action that stay in force until the rule ends. See
-- docs/adr/0052-rules.md.
CREATE TABLE awa.rules (
    id            uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    action        text NOT NULL,
    spec          jsonb NOT NULL,
    filter        jsonb NOT NULL,
    queues        text[],       -- those that the filter names; null: all
    reason        text,
    created_by    text NOT NULL DEFAULT session_user,
    created_at    timestamptz NOT NULL DEFAULT clock_timestamp(),
    expires_at    timestamptz,  -- null: never
    swept_at      timestamptz,  -- when the leader had gone through the backlog once
    ended_at      timestamptz,
    ended_by      text,         -- null if it has expired
    ended_reason  text,
    release_gap_s float8,       -- between two held jobs, if they are spread over a period
    release_at    timestamptz,  -- of the next one
    closed_at     timestamptz,  -- when its changes became a batch operation with the same id
    databases     text[],       -- in a fleet, all that should have the rule
    -- Only for the hold of the batch operation with the same id: the highest job id that it covers,
    -- and the ids of its filter.
    guards_up_to  bigint,
    job_ids       int8multirange
) WITH (fillfactor = 50);
CREATE INDEX ON awa.rules (created_at, id) WHERE ended_at IS NULL;
CREATE INDEX ON awa.rules (created_at DESC, id DESC);
CREATE INDEX ON awa.rules (ended_at) WHERE ended_at IS NOT NULL;

CREATE TABLE awa.rule_events (
    id      bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    rule_id uuid NOT NULL,
    at      timestamptz NOT NULL DEFAULT clock_timestamp(),
    event   text NOT NULL,
    actor   text NOT NULL,
    login   text NOT NULL DEFAULT session_user,
    reason  text,
    changes jsonb
);
CREATE INDEX ON awa.rule_events (rule_id, id);

-- The jobs that a rule has affected or couldn't evaluate. No foreign key, because it would make
-- claims wait for a session that changes the rule.
CREATE TABLE awa.rule_jobs (
    rule_id    uuid NOT NULL,
    job_id     bigint NOT NULL,
    at         timestamptz NOT NULL DEFAULT clock_timestamp(),
    outcome    text NOT NULL CHECK (outcome IN ('held', 'let_through', 'changed', 'left_alone')),
    problem    text,
    attempt    smallint,
    held_from  int8multirange,  -- the positions that a held job had since its last attempt
    -- Of a changed job, as in batch_operation_items
    lane_id    int,
    lane_seq   bigint,
    slot       smallint,
    before     jsonb,
    PRIMARY KEY (rule_id, job_id)
);
CREATE INDEX ON awa.rule_jobs (job_id);

-- The attempts that count towards a rule's max_running. Ended ones are deleted by the next claim.
CREATE TABLE awa.rule_attempts (
    rule_id  uuid NOT NULL,
    lane_seq bigint NOT NULL,
    claim_no bigint NOT NULL,
    lane_id  int NOT NULL,
    PRIMARY KEY (rule_id, lane_seq)
) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000);

-- The claims that count towards a rule's rate. total includes the earlier ones.
CREATE TABLE awa.rule_starts (
    rule_id uuid NOT NULL,
    total   bigint NOT NULL,
    at      timestamptz NOT NULL DEFAULT clock_timestamp(),
    jobs    int NOT NULL,
    PRIMARY KEY (rule_id, at, total)
);

-- The workers that have handed back the jobs which they had claimed ahead against a rule.
CREATE TABLE awa.rule_confirmations (
    rule_id    uuid NOT NULL,
    runtime_id uuid NOT NULL,
    PRIMARY KEY (rule_id, runtime_id)
);

-- A single row: how far the leader has applied the rules to the backlog. positions has the next
-- position of each lane, and under "deferred" the next job id.
CREATE TABLE awa.rule_sweep (
    one       boolean PRIMARY KEY DEFAULT true CHECK (one),
    positions jsonb NOT NULL DEFAULT '{}',
    rules     uuid[] NOT NULL DEFAULT '{}',  -- in force when the pass began
    began_at  timestamptz,
    ended_at  timestamptz
) WITH (fillfactor = 50);
INSERT INTO awa.rule_sweep DEFAULT VALUES;

-- A held job is available and parked, like one that waits for its concurrency key.
ALTER TABLE awa.deferred_jobs
    ADD COLUMN held_by uuid,
    DROP CONSTRAINT deferred_jobs_parked_check,
    ADD CONSTRAINT deferred_jobs_parked_check
        CHECK (state <> 'available' OR concurrency_key IS NOT NULL OR held_by IS NOT NULL)
        NOT VALID;

ALTER TABLE awa.batch_operations ADD COLUMN hold_jobs boolean NOT NULL DEFAULT false;

CREATE TRIGGER wake_leader AFTER INSERT OR UPDATE OF ended_at, spec ON awa.rules
    FOR EACH ROW EXECUTE FUNCTION awa.wake_leader();
