-- Where a rule has found a job, as in batch_operation_items. With that, the undo of an earlier
-- operation recognises the job after the rule's change has been undone.
ALTER TABLE awa.rule_jobs ADD COLUMN found_seq bigint, ADD COLUMN found_deferred_at timestamptz;
