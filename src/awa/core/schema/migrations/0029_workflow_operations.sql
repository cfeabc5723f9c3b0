-- What operations on workflows and their children leave for the leader.
-- See docs/adr/0060-operations-on-workflows.md.

-- A chore is added in the transaction that changes the workflow, and deleted when it is done.
--   cancel   the workflow was cancelled or erased: cancel the step's waiting children
--   restore  its cancellation was undone: restore the children that were cancelled with it
--   retry    it was retried: do the same, and retry the step's other failed children
--   wake     an operation has cancelled children: check the workflow after the time for an undo
--   delete   the workflow is gone: delete its journal
-- `children` are those that are still to be examined. The current pass has reached `after`.
CREATE TABLE awa.workflow_chores (
    id          bigint PRIMARY KEY DEFAULT nextval('awa.workflow_step_ids'),
    workflow_id bigint NOT NULL,
    step_id     bigint NOT NULL DEFAULT 0,
    added_at    timestamptz NOT NULL DEFAULT clock_timestamp(),
    due_at      timestamptz NOT NULL DEFAULT clock_timestamp(),
    after       bigint NOT NULL DEFAULT 0,
    action      text NOT NULL,
    children    int8multirange
) WITH (autovacuum_vacuum_scale_factor = 0.05, autovacuum_vacuum_threshold = 1000);
CREATE INDEX ON awa.workflow_chores (due_at);
CREATE INDEX ON awa.workflow_chores (workflow_id, step_id);

-- Children whose cancellation can be taken back. A row applies while its job has this finalized_at.
-- `before` restores a child that was cancelled with its workflow. It is null if an operation or a
-- rule has cancelled the child, which then counts as waiting for a while from cancelled_at on.
CREATE TABLE awa.cancelled_children (
    workflow_id  bigint NOT NULL,
    job_id       bigint NOT NULL,
    finalized_at timestamptz NOT NULL,
    cancelled_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    before       jsonb,
    PRIMARY KEY (workflow_id, job_id)
);

-- The leader's AWA_WORKFLOW_UNDO_MINUTES, so that workers and previews apply the same value.
-- Without a row, it is the default.
CREATE TABLE awa.workflow_settings (
    only_row boolean PRIMARY KEY DEFAULT true CHECK (only_row),
    undo_s   float8 NOT NULL
);

-- An erasure finds the result of a child whose job is gone already.
CREATE INDEX ON awa.workflow_values (job_id);
