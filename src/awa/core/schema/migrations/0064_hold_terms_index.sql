-- concurrently
-- Claims look up the rules that can match their jobs. A rule that has ended has no term.
CREATE INDEX rules_without_term ON awa.rules (id) WHERE term_name IS NULL AND ended_at IS NULL;
CREATE INDEX rules_by_term_name ON awa.rules (term_name) WHERE term_name IS NOT NULL;
-- With fastupdate, each claim would also read a list of pending entries.
CREATE INDEX rules_by_term_hash ON awa.rules USING gin (term_hashes) WITH (fastupdate = off)
    WHERE term_hashes IS NOT NULL;
