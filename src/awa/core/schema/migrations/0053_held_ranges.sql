-- The positions of a lane that claims pass, because rules hold their jobs. Only the claim that has
-- locked the lane writes its row. See rules/sql/held_ranges.sql.
CREATE TABLE awa.held_ranges (
    lane_id   int PRIMARY KEY,
    seqs      int8multirange NOT NULL,
    -- Why the jobs are held, as arrays of equal length: a rule, and the key of one of its values
    rules     uuid[] NOT NULL,
    keys      bigint[] NOT NULL,
    digest    text NOT NULL,         -- of these rules, to notice when one ends or changes
    seen      pg_snapshot NOT NULL,  -- jobs that it doesn't show may not have been read
    rested_at timestamptz            -- when a review of the front last had nothing to do
) WITH (fillfactor = 30, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000);
