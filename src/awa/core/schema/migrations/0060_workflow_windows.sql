-- The calls of one awa.gather with a limit. See workflows/sql/windows.sql.
CREATE TABLE awa.workflow_windows (
    workflow_id bigint NOT NULL,
    step_id     bigint NOT NULL,  -- the first of its steps
    places      int NOT NULL,
    children    int8multirange NOT NULL,  -- their ids ascend in the order of the calls
    PRIMARY KEY (workflow_id, step_id)
);

-- The children of a window that are under way.
CREATE TABLE awa.workflow_places (
    job_id      bigint PRIMARY KEY,
    workflow_id bigint NOT NULL,
    step_id     bigint NOT NULL  -- of the window
) WITH (autovacuum_vacuum_scale_factor = 0.05, autovacuum_vacuum_threshold = 1000);
CREATE INDEX ON awa.workflow_places (workflow_id, step_id);
