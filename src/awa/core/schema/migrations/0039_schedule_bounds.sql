-- A schedule has no tick before start_at or after end_at. An interval counts from start_at.
ALTER TABLE awa.cron_jobs ADD COLUMN start_at timestamptz, ADD COLUMN end_at timestamptz;
ALTER TABLE awa.cron_declarations ADD COLUMN start_at timestamptz, ADD COLUMN end_at timestamptz;

-- The diagnosis compares the few distinct kinds and queues with those of the workers.
CREATE INDEX cron_jobs_targets
    ON awa.cron_jobs ((options ->> 'kind'), coalesce(options ->> 'queue', 'default'))
 WHERE app = '' AND paused_at IS NULL AND next_fire_at IS NOT NULL;
