-- The types that the steps of awa.claim_lane pass on. Only the storage `lanes` uses them.

-- The head of a lane as a claim has read it, with everything else that decides this claim.
CREATE TYPE awa.lane_head AS (
    claim_no  bigint,
    cursor    bigint,
    owed      int8multirange,
    total     bigint,
    due       int8multirange,  -- below the cursor and still to be claimed: pending and late
    high      bigint,          -- the last assigned position, read before the snapshot
    snap      pg_snapshot,     -- the claim's snapshot
    trusted   bigint,          -- positions below it are visible, whatever their transaction id
    open_slot smallint
);

-- The rows that a claim has locked from the cursor on.
CREATE TYPE awa.new_rows AS (
    seqs     int8multirange,
    jobs     int,
    slot     smallint,        -- only if all are in this slot and have no keys
    cursor   bigint,          -- where the next claim continues
    passed   int8multirange,  -- rows below that cursor that others had locked
    has_more boolean          -- the search stopped among tombstones
);
