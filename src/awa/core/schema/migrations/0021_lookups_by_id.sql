-- concurrently
-- If the statistics say that a table is almost empty, the planner may look a job up in any index
-- that contains job_id, and then reads all of that index for each job. Foreign keys keep such a
-- plan for the session. The new indexes serve the same searches, but none by id alone.
CREATE INDEX finished_jobs_by_queue ON awa.finished_jobs (queue, job_id) WHERE queue IS NOT NULL;
DROP INDEX IF EXISTS awa.finished_jobs_queue_job_id_idx;
CREATE INDEX dlq_entries_by_time ON awa.dlq_entries (dlq_at);
DROP INDEX IF EXISTS awa.dlq_entries_dlq_at_job_id_idx;
