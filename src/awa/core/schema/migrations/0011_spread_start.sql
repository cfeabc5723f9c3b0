-- The time from which an operation spreads its jobs: see awa.progress_of.
ALTER TABLE awa.batch_operations ADD COLUMN spread_from timestamptz;
