-- The waiting jobs in lanes for awa.waiting_places.
CREATE OR REPLACE VIEW awa.lane_waiting_by_id AS SELECT * FROM awa.lane_waiting;
