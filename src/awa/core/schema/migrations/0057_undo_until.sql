-- When an ended operation's record or its first job is deleted, whichever comes first. The process
-- that ends it writes this, because those that report on it often run with other settings.
ALTER TABLE awa.batch_operations ADD COLUMN undo_until timestamptz;
