ALTER TABLE awa.runtimes
    -- The patterns of the queues that a worker leaves alone, although it serves all queues
    ADD COLUMN except_queues text[],
    -- The kinds that other applications have too, and that it runs only in the queues that it names
    ADD COLUMN common_kinds text[];

-- Where the kinds of a lane's waiting jobs are. See functions/claiming/queue_kinds.sql.
CREATE TABLE awa.lane_kinds (
    lane_id int NOT NULL,
    read_to bigint NOT NULL,
    -- Arrays of equal length: a kind, and the positions from its first job to its last
    kinds   text[] NOT NULL,
    seqs    int8range[] NOT NULL
) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000);
CREATE INDEX lane_kinds_by_lane ON awa.lane_kinds (lane_id);
