-- The snapshot in which arrivals were last counted. Jobs that it doesn't show are counted later.
ALTER TABLE awa.activity_state ADD COLUMN seen pg_snapshot;
