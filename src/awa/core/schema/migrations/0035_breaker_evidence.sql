-- What a breaker needs to open in time, and to slow down nothing that works. See
-- docs/adr/0085-breakers-open-on-missing-successes.md.

-- Its body depends on the tables' row types. The definitions create it again.
DROP FUNCTION IF EXISTS awa.failures_of_outage(awa.rule_values);

ALTER TABLE awa.rule_failures
    -- The task has chosen run_at, so the job isn't woken earlier.
    ADD COLUMN is_requested boolean NOT NULL DEFAULT false,
    -- The job has at most one attempt left.
    ADD COLUMN is_urgent boolean NOT NULL DEFAULT false,
    -- The attempt has passed its deadline, so its handler may still occupy a slot.
    ADD COLUMN has_overrun boolean NOT NULL DEFAULT false,
    -- The attempt's position, which shows in which order the attempts began.
    ADD COLUMN lane_seq bigint,
    ADD COLUMN took_s float8;  -- null: the job has failed for good

-- The size of the first wave, which doubles each time that a recovery fails. pause_s is no longer
-- used, and for a breaker turn_at is the time of its last probes or wave.
ALTER TABLE awa.rule_values ADD COLUMN first_wave int NOT NULL DEFAULT 5;
