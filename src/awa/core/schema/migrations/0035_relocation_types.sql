-- The types that the steps of awa.relocate pass on. They hold arrays, because the usual move never
-- has to look at single jobs.

-- The effect of a change of queue or priority on the lanes that jobs leave. All arrays but
-- `targets` have one entry for each of these lanes.
CREATE TYPE awa.move_plan AS (
    lanes   int[],
    shards  smallint[],  -- the lane's own shard
    befores jsonb[],     -- the old values, as an item stores them
    stamps  jsonb[],     -- the origin stamps that its jobs get
    widths  int[],       -- the destination's number of shards
    firsts  int[],       -- the index in `targets` of the destination's first shard
    targets int[]        -- the lanes that jobs enter
);

-- The jobs that have origin stamps from an earlier move, and those stamps.
CREATE TYPE awa.job_stamps AS (
    ids    bigint[],
    stamps jsonb[]
);

-- The places of moved jobs. `lanes` and `seqs` have one entry for each of `ids`.
CREATE TYPE awa.new_places AS (
    ids    bigint[],
    lanes  int[],
    seqs   bigint[],
    slot   smallint,
    routed bigint[],   -- the moved jobs that have an ordering key
    shards smallint[]  -- the new shard of each of those
);

-- They are defined again with named types.
DROP FUNCTION IF EXISTS awa.plan_lane_moves, awa.relocate_deferred, awa.relocate_ready,
    awa.relocated, awa.stamps_of;
