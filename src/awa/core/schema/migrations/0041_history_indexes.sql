-- concurrently
-- These indexes keep routine statements from reading history. No heartbeat changes their columns.
CREATE INDEX runtimes_unsettled ON awa.runtimes (id) WHERE state = 'alive' OR NOT settled;
CREATE INDEX runtimes_ended ON awa.runtimes (ended_at) WHERE ended_at IS NOT NULL;
CREATE INDEX runtimes_by_release ON awa.runtimes (release) WHERE release IS NOT NULL;
CREATE INDEX rules_unclosed ON awa.rules (ended_at)
    WHERE ended_at IS NOT NULL AND closed_at IS NULL;
CREATE INDEX finished_jobs_expiring ON awa.finished_jobs (finalized_at)
    WHERE state <> 'completed' AND kept_as_letter IS NULL;
CREATE INDEX rule_events_by_time ON awa.rule_events (at);
CREATE INDEX batch_operation_events_by_time ON awa.batch_operation_events (at);
