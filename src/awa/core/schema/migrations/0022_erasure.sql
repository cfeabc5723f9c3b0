-- Marks operations and rules whose filter and spec may contain data of erased jobs. These values
-- are replaced as soon as the operation or rule has ended. See docs/adr/0054-erasing-jobs.md.
ALTER TABLE awa.batch_operations ADD COLUMN to_erase boolean NOT NULL DEFAULT false;
ALTER TABLE awa.rules ADD COLUMN to_erase boolean NOT NULL DEFAULT false;
