-- Limits with a cost, and limits that the databases of a fleet divide among themselves.

-- The cost of a row's jobs, and the running total of their value. Earlier rows have neither, and
-- each of their jobs costs 1.
ALTER TABLE awa.rule_starts ADD COLUMN cost numeric, ADD COLUMN cost_total numeric;

-- The held jobs for which a limit keeps its quota free: see rules/sql/quotas.sql.
CREATE TABLE awa.rule_reservations (
    rule_id    uuid NOT NULL,
    value_key  bigint NOT NULL,
    job_id     bigint NOT NULL,
    cost       numeric NOT NULL,
    since      timestamptz NOT NULL DEFAULT clock_timestamp(),
    renewed_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    PRIMARY KEY (rule_id, value_key, job_id)
);

-- For a limit that was set through a fleet, the number of its databases at that time. Null if the
-- limit is this database's own. See awa.own_share.
ALTER TABLE awa.rules ADD COLUMN divided_by int;
ALTER TABLE awa.rule_declarations ADD COLUMN divided_by int;
ALTER TABLE awa.queue_meta
    ADD COLUMN running_divided_by int,
    ADD COLUMN rate_divided_by int;

DROP FUNCTION IF EXISTS
    awa.declare_rule(text, text, text, text, jsonb, jsonb),
    awa.exempt_from_limit(uuid, int, bigint[], bigint[], text[], bigint),
    awa.note_excess(uuid, bigint[], text[], jsonb),
    awa.refuse_wrong_per(text, jsonb),
    awa.value_starts_so_far(uuid, bigint, timestamptz);
