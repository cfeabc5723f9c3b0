-- The lanes, with the columns of the lanes storage: cursor 0, nothing pending and no tombstones.
-- Each row stores whether its job is waiting.
CREATE OR REPLACE VIEW awa.lane_heads AS
SELECT l.lane_id, l.queue, l.priority, l.enqueue_shard, l.effective_priority,
       0::bigint AS claim_no, 0::bigint AS cursor, NULL::pg_snapshot AS seen,
       '{}'::int8multirange AS owed,
       NULL::timestamptz AS claimed_at, NULL::smallint AS slot, -1::bigint AS last_dead,
       0::bigint AS total,
       coalesce((SELECT min(r.lane_seq) FROM awa.ready_entries r WHERE r.lane_id = l.lane_id
                    AND r.claim_id IS NULL),
                9223372036854775807) AS first_waiting
  FROM awa.lanes l;
