-- Counting the deleted failures of a step must not read the results of its other children.
CREATE INDEX ON awa.workflow_values (step_id) WHERE error IS NOT NULL;
