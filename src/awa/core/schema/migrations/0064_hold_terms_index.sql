-- concurrently
-- Claims look up the holds that can match their jobs. Each would have to read a pending list.
CREATE INDEX rules_by_term_name ON awa.rules (term_name) WHERE ended_at IS NULL;
CREATE INDEX rules_by_term_hash ON awa.rules USING gin (term_hashes) WITH (fastupdate = off)
    WHERE term_hashes IS NOT NULL;
