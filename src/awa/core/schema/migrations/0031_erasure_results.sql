-- unchecked: the jobs that the scan left out, because it couldn't evaluate their arguments.
-- remains: for an erasure by values, where these values still occur.
ALTER TABLE awa.batch_operations ADD COLUMN unchecked bigint, ADD COLUMN remains jsonb;

-- The jobs that will be counted in `unchecked`. The rows exist only during the scan.
CREATE TABLE awa.unchecked_jobs (
    operation_id uuid NOT NULL REFERENCES awa.batch_operations (id) ON DELETE CASCADE,
    job_id       bigint NOT NULL,
    PRIMARY KEY (operation_id, job_id)
);

-- The ids of the Celery tasks and groups of erased jobs, until the erasure has followed them.
CREATE TABLE awa.erased_tasks (
    operation_id uuid NOT NULL REFERENCES awa.batch_operations (id) ON DELETE CASCADE,
    key          text COLLATE "C" NOT NULL,
    PRIMARY KEY (operation_id, key)
);
