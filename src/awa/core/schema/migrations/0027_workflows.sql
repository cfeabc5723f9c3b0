-- The journals of workflows. Rows of these tables are never updated.
-- See docs/adr/0058-workflows.md.

-- The entry of awa.workflow_steps that created the job. Null for jobs outside workflows.
ALTER TABLE awa.ready_entries ADD COLUMN parent_step bigint;
ALTER TABLE awa.deferred_jobs ADD COLUMN parent_step bigint;
ALTER TABLE awa.finished_jobs ADD COLUMN parent_step bigint;

CREATE SEQUENCE awa.workflow_step_ids AS bigint;

-- One entry per call of a workflow. workflow_id is the workflow's job. A key consists of the
-- branches, the name and a count per name: ship#1/charge#2. An entry that concludes another one
-- has the key of that one followed by an exclamation mark.
--   step         an inline step has returned `value`
--   failed_step  an inline step has raised the TerminalError in `value`, and the workflow went on
--   children     consecutive calls of a task, whose jobs are `children`, in the order of the calls
--   handled      concludes children: the workflow went on after the failures in `value`
--   sleep        lasts until wake_at; `digest` is its duration in milliseconds
--   receive      has begun to wait for a signal, until wake_at if that isn't null
--   signal       concludes a receive, whose own entry is missing if it didn't have to wait
--   timeout      concludes a receive; with a `value`, it failed the workflow, and a retry waits again
--   rejected     a signal was skipped, for the reason in `value`
CREATE TABLE awa.workflow_steps (
    id          bigint PRIMARY KEY,
    workflow_id bigint NOT NULL,
    recorded_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    digest      bigint,  -- of the arguments; null if they aren't compared
    wake_at     timestamptz,
    signal_id   bigint,
    child_count int,
    type        text NOT NULL,
    key         text COLLATE "C" NOT NULL,
    value       json,
    children    int8multirange,
    UNIQUE (workflow_id, key)
);

-- The results of children other than None, and the errors of failed children that were deleted.
CREATE TABLE awa.workflow_values (
    workflow_id bigint NOT NULL,
    step_id     bigint NOT NULL,
    job_id      bigint NOT NULL,
    bytes       int NOT NULL DEFAULT 0,  -- of the value, as text
    value       json,
    error       jsonb,
    PRIMARY KEY (workflow_id, step_id, job_id)
);

-- A signal has been received once an entry of its workflow has its id.
CREATE TABLE awa.workflow_signals (
    workflow_id bigint NOT NULL,
    id          bigint NOT NULL DEFAULT nextval('awa.workflow_step_ids'),
    sent_at     timestamptz NOT NULL DEFAULT clock_timestamp(),
    sent_by     text NOT NULL,
    name        text NOT NULL,
    payload     json NOT NULL,
    PRIMARY KEY (workflow_id, id)
);

-- The deltas of a step add up to its children that haven't completed. An unread row means that the
-- workflow may be able to continue. step_id is 0 if the event doesn't belong to a step.
CREATE TABLE awa.workflow_inbox (
    workflow_id bigint NOT NULL,
    step_id     bigint NOT NULL DEFAULT 0,
    added_at    timestamptz NOT NULL DEFAULT clock_timestamp(),
    delta       int NOT NULL DEFAULT 0,
    unread      boolean NOT NULL DEFAULT true
) WITH (autovacuum_vacuum_scale_factor = 0.05, autovacuum_vacuum_threshold = 1000);
CREATE INDEX ON awa.workflow_inbox (workflow_id, step_id);
CREATE INDEX ON awa.workflow_inbox (added_at) WHERE unread;
