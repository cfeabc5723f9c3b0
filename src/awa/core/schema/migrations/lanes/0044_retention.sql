-- The claims that a rate limit still counts after their slot was truncated.
-- total_before: the lane's running count of claimed jobs before this claim
CREATE TABLE awa.pruned_claims (
    claimed_at   timestamptz NOT NULL,
    total_before bigint NOT NULL,
    lane_id      int NOT NULL,
    PRIMARY KEY (lane_id, claimed_at, total_before)
);

-- is_clear: the closed slot has no unfinished job left, so the leader needn't search it again.
ALTER TABLE awa.ring_slots ADD COLUMN is_clear boolean NOT NULL DEFAULT false;

-- The closed slots with more unfinished jobs than one step can carry, as last counted.
-- open_slot: the ring's current slot at that time
-- queue: the queue with most of these jobs
CREATE TABLE awa.slot_backlogs (
    slot              smallint PRIMARY KEY,
    open_slot         smallint NOT NULL,
    counted_at        timestamptz NOT NULL,
    jobs              bigint NOT NULL,
    queue             text NOT NULL,
    is_worth_carrying boolean NOT NULL
);

-- A carried backlog leaves dead index entries, which each claim from its lane would have to pass
-- until the slot is truncated. A few carried jobs stay below the threshold.
DO $$
BEGIN
    FOR slot IN 0 .. (SELECT g.slots FROM awa.ring g) - 1 LOOP
        EXECUTE format('ALTER TABLE awa.ready_entries_%s SET (autovacuum_vacuum_threshold = 5000, '
                       'autovacuum_vacuum_scale_factor = 0, vacuum_index_cleanup = on, '
                       'vacuum_truncate = off)', slot);
    END LOOP;
END $$;
