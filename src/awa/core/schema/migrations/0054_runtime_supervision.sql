-- More of what keeps a runtime from running jobs, for `awa doctor`. Null: nothing was reported.
ALTER TABLE awa.runtimes
    -- The calls in threads that outlive their attempts and take up no slot
    ADD COLUMN abandoned_threads int,
    -- A job and its line for each of their kinds
    ADD COLUMN abandoned_by text[],
    -- Its supervisor is replacing it, so it claims no more jobs and finishes the running ones.
    ADD COLUMN is_retiring boolean,
    -- The reason why its supervisor can't replace it yet
    ADD COLUMN replacement_waits text;
