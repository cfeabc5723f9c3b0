-- True for a resume lane without waiting jobs, which claims leave out. See resume_lanes.sql.
ALTER TABLE awa.lanes ADD COLUMN is_closed boolean NOT NULL DEFAULT false;
