-- Their successors take sets of jobs.
DROP FUNCTION IF EXISTS
    awa.job_at(int, bigint, smallint),
    awa.lock_position(int, bigint, smallint),
    awa.supersede_holder(bigint, bytea, bigint, uuid[], timestamptz),
    awa.waiting_position(bigint);
