-- The older operations that an operation has gone ahead of, and that must leave its jobs to it.
-- See batch/running/order.py.
CREATE TABLE awa.overtaken_operations (
    operation_id uuid NOT NULL REFERENCES awa.batch_operations ON DELETE CASCADE,
    overtaken_id uuid NOT NULL,
    PRIMARY KEY (operation_id, overtaken_id)
);
