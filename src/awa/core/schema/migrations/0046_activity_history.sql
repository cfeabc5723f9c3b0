-- The total run time of the attempts that ended. Null if the leader's release doesn't record it.
ALTER TABLE awa.activity ADD COLUMN run_ms float8;

-- The sums of awa.activity for the step_s seconds from `at`. Rows of the current steps are updated
-- every few seconds, so pages keep room for their new versions.
CREATE TABLE awa.activity_history (
    at        timestamptz NOT NULL,
    seconds   float8 NOT NULL,
    arrived   bigint NOT NULL,
    started   bigint NOT NULL,
    completed bigint NOT NULL,
    failed    bigint NOT NULL,
    retried   bigint NOT NULL,
    run_ms    float8 NOT NULL,
    step_s    int NOT NULL,
    scope     text NOT NULL,
    name      text NOT NULL,
    pickup    bigint[] NOT NULL,
    PRIMARY KEY (step_s, scope, at, name)
) WITH (fillfactor = 50);

-- The most waiting jobs that the leader saw in the step_s seconds from `at`. The queue '' stands
-- for all queues together. A queue without a row was empty, unless the row of '' is_truncated.
CREATE TABLE awa.backlog_history (
    at           timestamptz NOT NULL,
    waiting      bigint NOT NULL,
    step_s       int NOT NULL,
    is_truncated boolean NOT NULL,
    queue        text NOT NULL,
    PRIMARY KEY (step_s, at, queue)
) WITH (fillfactor = 50);
