-- The jobs and columns of awa.waiting_jobs. Use it to read many of them.
-- index: the indexes of awa.lane_backlog; deferred_jobs primary key
-- bound: the backlog
CREATE OR REPLACE VIEW awa.waiting_backlog AS
SELECT * FROM awa.lane_backlog
UNION ALL
SELECT d.job_id, d.kind, d.queue, d.state, d.priority, d.attempt, d.max_attempts, d.args,
       coalesce(d.tags, '{}'),
       coalesce(d.metadata - '_awa_progress', '{}'), coalesce(d.errors, '[]'), d.run_at,
       d.created_at, d.deferred_at, NULL, NULL, NULL, NULL,
       coalesce(d.route_shard, 0)::smallint, d.metadata -> '_awa_progress', NULL, NULL, NULL
  FROM awa.deferred_jobs d
 WHERE d.state <> 'waiting_external';
