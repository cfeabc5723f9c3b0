-- With outdated statistics, the planner could choose this index for a search by position, and then
-- read the whole lane. The condition is always true, but only searches by txid imply it.
DROP INDEX awa.ready_entries_lane_id_txid_lane_seq_idx;
CREATE INDEX ON awa.ready_entries (lane_id, txid, lane_seq) WHERE txid IS NOT NULL;
