-- concurrently
-- The doctor finds the few failed jobs whose on_failed jobs weren't enqueued, among any number.
CREATE INDEX finished_jobs_lost_follow_ups ON awa.finished_jobs (finalized_at)
    WHERE state = 'failed' AND errors @> '[{"lost_follow_ups": true}]';
