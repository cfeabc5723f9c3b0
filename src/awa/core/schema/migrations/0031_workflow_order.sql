-- Workflows replay in the order of events, and keep identities and classes.
-- See docs/adr/0058-workflows.md.

-- The previous release has to show every entry, so there are no new types:
--   handled      with a key like #3!, a round: `value` lists events in the order of their delivery.
--                After a failed_step, its failure has failed the workflow, and a retry runs it again.
--                After children with the function awa.first, they were given up.
--                After awa.on_cancel, its job was withdrawn, or enqueued as `children`.
--   failed_step  with a number after the exclamation mark, an attempt that is repeated at wake_at
--   step         with the function awa.first, awa.patched or awa.on_cancel, the result of that call
--   rejected     with a function, the signal is kept for code that can read it
ALTER TABLE awa.workflow_steps
    ALTER COLUMN id SET DEFAULT nextval('awa.workflow_step_ids'),
    ADD COLUMN function text,  -- the qualified name or the kind; null in older entries
    ADD COLUMN classes text,  -- of the value, if its JSON and its annotation don't determine them
    ADD COLUMN compensates boolean;  -- true if the call was made while handling an exception
ALTER TABLE awa.workflow_values ADD COLUMN classes text;
ALTER TABLE awa.workflow_signals ADD COLUMN classes text;

-- Idempotency keys outlive their signals when a workflow continues as new.
CREATE TABLE awa.workflow_signal_keys (
    workflow_id bigint NOT NULL,
    signal_id   bigint NOT NULL DEFAULT nextval('awa.workflow_step_ids'),
    sent_at     timestamptz NOT NULL DEFAULT clock_timestamp(),
    name        text COLLATE "C" NOT NULL,
    key         text COLLATE "C" NOT NULL,
    PRIMARY KEY (workflow_id, name, key)
);

-- More chores:
--   abandon     the step has lost a race: cancel its children, also running ones
--   compensate  the workflow was cancelled: enqueue the jobs of awa.on_cancel
ALTER TABLE awa.workflow_chores
    ADD COLUMN run_at timestamptz,  -- of a retried workflow, and so of its children
    ADD COLUMN is_undoable boolean;  -- true if an operation or a rule has caused the cancellation

-- The children that the latest retry of a workflow has revived. Its undo applies `before`.
CREATE TABLE awa.revived_children (
    workflow_id bigint NOT NULL,
    job_id      bigint NOT NULL,
    revived_at  timestamptz NOT NULL DEFAULT clock_timestamp(),
    attempt     smallint NOT NULL,
    before      jsonb NOT NULL,
    PRIMARY KEY (workflow_id, job_id)
);
