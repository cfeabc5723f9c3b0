-- kept_as_letter: set by the leader when a dead letter outlives the retention of failed jobs, so
-- that it isn't examined again. A job stops being a dead letter only when its row is deleted.
ALTER TABLE awa.finished_jobs ADD COLUMN kept_as_letter boolean;
