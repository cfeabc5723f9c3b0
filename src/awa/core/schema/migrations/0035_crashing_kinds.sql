-- The crashes of the last day, from which workers learn which kinds cause them.
CREATE TABLE awa.crashes (
    at timestamptz NOT NULL,
    -- What has ended: a 'worker', a worker while a kind was on 'trial' in it, or a 'process' that
    -- a worker has started for handlers. The last two ran only one kind, so they prove the cause.
    place text NOT NULL CHECK (place IN ('worker', 'trial', 'process')),
    release text,
    worker_started_at timestamptz NOT NULL,
    -- The kinds of the jobs that were running, and the job if it was the only one
    kinds text[] NOT NULL,
    job_id bigint,
    -- The signal or exit code in words. Null if nobody saw the end of the process.
    exit_reason text
);
CREATE INDEX crashes_by_time ON awa.crashes (at);

-- True if the job that it runs alone is the first of a kind that may crash workers. PostgreSQL
-- refuses a default here, because functions of earlier releases use the row type.
ALTER TABLE awa.runtimes ADD COLUMN on_trial boolean;
-- The last heartbeat that another process has sent for it. While it is silent, that is the latest.
ALTER TABLE awa.runtimes ADD COLUMN vouched_at timestamptz;
