-- The connections that a runtime may open, for `awa doctor`. Null: a release that doesn't report it.
ALTER TABLE awa.runtimes
    -- Without AWA_MAX_CONNECTIONS, the most that this process opens
    ADD COLUMN max_connections int,
    -- AWA_MAX_CONNECTIONS, which it shares with the other processes of its supervisor
    ADD COLUMN connection_budget int,
    ADD COLUMN supervisor_pid int,
    -- The role whose limit they count against. Null behind a pooler, which has its own limits.
    ADD COLUMN connected_as text;
