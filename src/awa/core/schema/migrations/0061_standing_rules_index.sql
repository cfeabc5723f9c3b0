-- concurrently
-- Previews look up the rules of each job. Thousands of operations may wait, each with a hold.
CREATE INDEX rules_standing ON awa.rules (id) WHERE ended_at IS NULL AND guards_up_to IS NULL;
