-- The two gates of a batch operation. Null: it has none. See batch/trial.py and 830_approvals.sql.
ALTER TABLE awa.batch_operations ADD COLUMN trial jsonb, ADD COLUMN approval jsonb;

-- What happened at a gate, such as approved or trial_failed. Null for other events.
ALTER TABLE awa.batch_operation_events ADD COLUMN action text;

-- The deliveries of the webhook for these events.
CREATE TABLE awa.event_notices (
    event_id     bigint PRIMARY KEY,
    operation_id uuid NOT NULL REFERENCES awa.batch_operations ON DELETE CASCADE,
    attempts     int NOT NULL DEFAULT 1,
    retry_at     timestamptz,  -- null after the delivery
    error        text
);
CREATE INDEX ON awa.event_notices (operation_id);

-- Every version of the policy. The newest is in force. Without a condition, it is off.
CREATE TABLE awa.approval_policies (
    id             bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    at             timestamptz NOT NULL DEFAULT clock_timestamp(),
    login          text NOT NULL DEFAULT session_user,
    reason         text,
    irreversible   boolean NOT NULL DEFAULT false,
    kinds          text[] NOT NULL DEFAULT '{}',
    more_than      bigint CHECK (more_than >= 0),
    expiry_seconds float8 NOT NULL DEFAULT 86400
                   CHECK (expiry_seconds >= 1 AND expiry_seconds <= 31622400),
    trusted_roles  text[] NOT NULL DEFAULT '{}'  -- servers that authenticate their callers
);
