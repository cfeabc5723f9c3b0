-- The types that the steps of awa.claim pass on.

-- What a claim has decided before it takes its first job.
CREATE TYPE awa.claim_plan AS (
    queue      text,
    runtime    uuid,
    max_jobs   int,              -- the caller's limit, or less if the queue is throttled
    claimed_at timestamptz,
    deadline   interval,         -- the time that an attempt may take (null: any)
    kinds      text[],           -- the kinds to search for (null: take all)
    read_to    jsonb,            -- by lane id, the position at which that search begins
    has_rate   boolean,          -- whether the queue has a rate limit
    may_bypass boolean,          -- whether a lane's advisory lock may have been replaced
    lanes      awa.lanes[],      -- in the order in which to claim from them
    aged_lanes int,              -- how many of them come first because they have aged
    aged_share int,              -- how many jobs those lanes get together
    note       awa.claimed_job   -- has a kind if a queue limit has reduced max_jobs
);

-- The jobs that one call of awa.claim_lane has claimed.
CREATE TYPE awa.claim_part AS (
    lane_id  int,
    priority smallint,
    claim_no bigint,
    seqs     int8multirange,
    slot     smallint
);

-- What a claim under rules has done and learned so far.
CREATE TYPE awa.claim_progress AS (
    parts       awa.claim_part[],
    jobs        int,      -- in all parts
    sweeps_left int,      -- how often it may still try a lane again; negative once it has given up
    has_more    boolean,  -- true, false or null, like o_more of awa.claim_lane
    has_expired boolean,  -- some of its jobs have expired, and don't count towards the rate
    is_busy     boolean,  -- another session has one of the lanes
    is_reading  boolean,  -- the end of a flood has yet to be found
    again_s     float8    -- when another claim is worthwhile
);

-- Among which positions of a lane a claim may take jobs.
CREATE TYPE awa.claimable AS (
    among         int8multirange,  -- null: all
    passes        text,            -- the jobs that are left out: 'held', 'other_kinds', or null
    next_seq      bigint,          -- where to read on, if there may be more jobs to find at once
    again_s       float8,          -- when another claim is worthwhile
    is_unfinished boolean          -- the next claim has to read on, for lack of time or of the lock
);
