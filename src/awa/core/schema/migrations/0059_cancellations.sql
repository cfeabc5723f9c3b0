-- Attempts that were running when an operation cancelled their jobs. An attempt has the position
-- `lane_seq`. There is no foreign key, because the decision outlasts a purged operation.
CREATE TABLE awa.last_attempts (
    lane_seq bigint PRIMARY KEY,
    job_id bigint NOT NULL,
    operation_id uuid NOT NULL,
    decided_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    reason text
);
CREATE INDEX last_attempts_by_job ON awa.last_attempts (job_id);

-- The jobs that a bulk cancellation has selected, and that were cancelled already. An undo switches
-- `is_in_force`, and becomes the `last_step`, which is the operation itself at first.
CREATE TABLE awa.reselected_jobs (
    job_id bigint NOT NULL,
    operation_id uuid NOT NULL REFERENCES awa.batch_operations ON DELETE CASCADE,
    at timestamptz NOT NULL DEFAULT clock_timestamp(),
    last_step uuid NOT NULL,
    is_in_force boolean NOT NULL DEFAULT true,
    CONSTRAINT reselected_jobs_by_job PRIMARY KEY (job_id, operation_id)
);
CREATE INDEX reselected_jobs_by_operation ON awa.reselected_jobs (operation_id);
-- With a plain job_id and outdated statistics, the look-up of a job would read this whole index.
CREATE INDEX reselected_jobs_by_step ON awa.reselected_jobs (last_step, (job_id + 0));

-- The processed jobs whose attempt hadn't ended, and the rows that the operation has added to
-- awa.reselected_jobs or switched there.
ALTER TABLE awa.batch_operations
    ADD COLUMN still_running bigint NOT NULL DEFAULT 0,
    ADD COLUMN reselected bigint NOT NULL DEFAULT 0;

-- It gets two parameters with defaults.
DROP FUNCTION IF EXISTS awa.workflow_stays_cancelled(bigint);
