-- Stands in for the statements of the migrations 0005 to 0016 that read all jobs or claims. The old
-- indexes stay in use until postponed_indexes.sql has built the new ones.
DO $$
DECLARE
    old constant regclass := 'awa.ready_entries_lane_id_txid_lane_seq_idx';
    i record;
BEGIN
    FOR i IN SELECT c.relname FROM pg_class c WHERE c.oid = old
                 OR c.oid IN (SELECT h.inhrelid FROM pg_inherits h WHERE h.inhparent = old) LOOP
        EXECUTE format('ALTER INDEX awa.%I RENAME TO %I', i.relname, i.relname || '_old');
    END LOOP;
END $$;

-- Unlike random(), a constant default doesn't rewrite the table.
ALTER TABLE IF EXISTS awa.lane_claims ADD COLUMN IF NOT EXISTS tiebreaker float8 NOT NULL DEFAULT 0;
ALTER TABLE IF EXISTS awa.lane_claims ALTER COLUMN tiebreaker SET DEFAULT random();
