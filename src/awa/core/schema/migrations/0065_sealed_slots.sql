-- Null until the closed slots are sealed: see awa.seal_closed_slots.
ALTER TABLE awa.ring
    ADD COLUMN sealed_txid xid8,   -- no job in a closed slot has a higher transaction ID
    ADD COLUMN sealed_seq bigint;  -- no job in a closed slot has a higher position

-- The current slot, if the closed slots are sealed
ALTER TYPE awa.claim_plan ADD ATTRIBUTE slot smallint;

DROP FUNCTION IF EXISTS
    awa.claim_lane(uuid, int, int, timestamptz, timestamptz, boolean, boolean, boolean,
                   int8multirange),
    awa.late_positions(int, bigint, pg_snapshot, pg_snapshot, bigint),
    awa.passed_over(int, bigint, bigint, int8multirange, int, pg_snapshot, bigint),
    awa.append_empty_head(int, bigint, smallint, bigint, pg_snapshot, int8multirange, bigint,
                          timestamptz);
