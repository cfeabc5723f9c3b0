-- Only programs before 2.0 use these. Nothing reads runtimes.releases_permits either, but that
-- column stays while workers of 2.0 write it.
DROP FUNCTION IF EXISTS awa.queues_served_twice();
ALTER TABLE awa.runtimes DROP COLUMN knows_relay;
