-- concurrently
-- The webhook finds the recent events of gates.
CREATE INDEX batch_operation_events_of_gates ON awa.batch_operation_events (at)
    WHERE action IS NOT NULL;
