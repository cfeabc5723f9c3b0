-- The run_at that a job had when the rule changed it. A job that is scheduled anew, such as by a
-- retry, meets the rule again.
ALTER TABLE awa.rule_jobs ADD COLUMN run_at timestamptz;

-- The counts of a rule's rows that were deleted from rule_jobs. Not in the rule's row, because a
-- claim holds the jobs of a limit whose row is locked.
CREATE TABLE awa.rule_totals (
    rule_id     uuid PRIMARY KEY REFERENCES awa.rules ON DELETE CASCADE,
    affected    bigint NOT NULL,
    unevaluated bigint NOT NULL,
    conflicts   bigint NOT NULL
);
