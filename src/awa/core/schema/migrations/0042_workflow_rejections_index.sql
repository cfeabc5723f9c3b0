-- concurrently
-- `awa doctor` reads the latest signals whose payload a workflow has rejected.
CREATE INDEX workflow_steps_rejections ON awa.workflow_steps (id) WHERE type = 'rejected';
