-- A leader advances heartbeat_at to give a silent runtime time to reconnect. silent_since then
-- keeps the time of the last real heartbeat, until the next one clears it.
ALTER TABLE awa.runtimes ADD COLUMN silent_since timestamptz;

ALTER TABLE awa.past_runtimes ADD COLUMN last_seen_at timestamptz;
