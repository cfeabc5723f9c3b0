-- The duties that wait for a snapshot on a standby before they free space, for `awa doctor`.
CREATE TABLE awa.standby_waits (
    duty text PRIMARY KEY,
    since timestamptz NOT NULL,
    checked_at timestamptz NOT NULL
);
