-- Where an operation found a job: its position in a lane, or when it was deferred. See
-- awa.earlier_places.
ALTER TABLE awa.batch_operation_items
    ADD COLUMN found_seq bigint, ADD COLUMN found_deferred_at timestamptz;

-- The value of deferred_at before the job became due and was parked for its concurrency key.
ALTER TABLE awa.deferred_jobs ADD COLUMN first_deferred_at timestamptz;
