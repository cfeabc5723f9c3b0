-- concurrently
-- Held jobs are found by their rule, and admissions don't have to skip them.
CREATE INDEX deferred_jobs_held ON awa.deferred_jobs (held_by, queue, priority, run_at, job_id)
    WHERE held_by IS NOT NULL;
CREATE INDEX deferred_jobs_parked ON awa.deferred_jobs (concurrency_key, priority, job_id)
    WHERE state = 'available' AND held_by IS NULL;
DROP INDEX IF EXISTS awa.deferred_jobs_concurrency_key_priority_job_id_idx;
