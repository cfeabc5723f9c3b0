-- A handler whose attempt has failed at its timeout, but which still counts as running. Both
-- columns are null for the other handlers, for which only a sequential key waits.
ALTER TABLE awa.stopping_handlers
    -- Its job doesn't become available.
    ADD COLUMN delays_job boolean,
    -- The permit of its concurrency key that it keeps
    ADD COLUMN place smallint;
