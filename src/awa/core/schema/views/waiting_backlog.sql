-- The jobs and columns of awa.waiting_jobs. Use it to read many of them.
-- index: the indexes of awa.lane_backlog; deferred_jobs primary key
-- bound: the backlog
CREATE OR REPLACE VIEW awa.waiting_backlog AS
SELECT * FROM awa.lane_backlog UNION ALL SELECT *, NULL, NULL, NULL FROM awa.deferred_backlog;
