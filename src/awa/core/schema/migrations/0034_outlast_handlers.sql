-- A workflow waits for a handler that runs on after its job was cancelled or passed its deadline.
-- See docs/adr/0083-workflow-ends.md.

-- For the action `outlast`, whose workflow_id is the job that has ended, be it a workflow or a child.
ALTER TABLE awa.workflow_chores ADD COLUMN runtime_id uuid;
