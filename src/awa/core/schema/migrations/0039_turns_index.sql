-- concurrently
-- Finds the sequential jobs that keep their key waiting, without reading the jobs behind them.
CREATE INDEX deferred_jobs_with_turn ON awa.deferred_jobs (job_id) WHERE has_turn;
