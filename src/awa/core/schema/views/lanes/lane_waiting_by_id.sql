-- The jobs and columns of awa.lane_waiting, for finding some of them by id. Each row is compared
-- with the head of its lane, so a lookup needn't search the lanes for pending and late jobs.
-- index: ready_entries (job_id); the indexes of awa.lane_heads
-- bound: the heads once, and the rows of the given jobs; the ring, without a condition on id
-- `+ 0` keeps the planner from reading a lane's history. awa.lane_places explains the search for a
-- tombstone.
CREATE OR REPLACE VIEW awa.lane_waiting_by_id AS
WITH heads AS MATERIALIZED (
    SELECT h.lane_id, h.queue, h.priority, h.enqueue_shard, h.cursor, h.seen,
           awa.in_memory(h.owed) AS owed, h.last_dead, g.trusted_from
      FROM awa.lane_heads h CROSS JOIN awa.ring g
)
SELECT r.job_id AS id, r.kind, h.queue, 'available' AS state, h.priority, r.attempt, r.max_attempts,
       r.args, coalesce(r.tags, '{}') AS tags,
       coalesce(r.metadata - '_awa_progress', '{}') AS metadata, coalesce(r.errors, '[]') AS errors,
       coalesce(r.run_at, r.created_at) AS run_at, r.created_at, r.ready_at,
       NULL::timestamptz AS attempted_at, NULL::timestamptz AS finalized_at,
       NULL::timestamptz AS deadline_at, NULL::uuid AS runtime_id, h.enqueue_shard,
       r.metadata -> '_awa_progress' AS progress, r.lane_id, r.lane_seq, r.slot
  FROM heads h JOIN awa.ready_entries r ON r.lane_id + 0 = h.lane_id
 WHERE (r.lane_seq >= h.cursor
        OR r.lane_seq <@ h.owed  -- pending
        OR (r.lane_seq >= h.trusted_from AND NOT pg_visible_in_snapshot(r.txid, h.seen)))  -- late
   AND (r.lane_seq > h.last_dead
        OR (SELECT t.lane_id = r.lane_id AND t.last_seq >= r.lane_seq FROM awa.ready_tombstones t
             WHERE t.slot = r.slot AND (t.lane_id, t.first_seq) <= (r.lane_id, r.lane_seq)
             ORDER BY t.lane_id DESC, t.first_seq DESC LIMIT 1) IS NOT TRUE);
