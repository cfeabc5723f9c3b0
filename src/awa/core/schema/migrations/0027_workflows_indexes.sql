-- concurrently
-- The failures of a step aren't counted anywhere, so a retry or an undo has nothing to repair.
CREATE INDEX finished_jobs_failed_children ON awa.finished_jobs (parent_step, job_id)
    WHERE parent_step IS NOT NULL AND state <> 'completed';
