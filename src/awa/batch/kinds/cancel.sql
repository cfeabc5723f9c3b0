-- name: cancel
-- Cancels the selected waiting jobs.
-- moves: available | scheduled | retryable | waiting_external -> cancelled
-- params: cancel_reason (null: none)
SELECT r.*
  FROM jobs_to_change s
 CROSS JOIN LATERAL awa.cancel_many(s.ids, s.lanes, s.seqs, s.slots, %(cancel_reason)s) r


-- name: cancel_running
-- Cancels the selected jobs that are waiting or running.
-- moves: available | scheduled | retryable | waiting_external | running -> cancelled
-- params: cancel_reason (null: none), and the parameters of the filter
WITH claimed AS MATERIALIZED (
    SELECT j.id, ({filter}) IS TRUE AS matches
      FROM (SELECT a.job_id AS id, e.kind, l.queue, 'running'::text AS state, l.priority,
                   (e.attempt + 1)::smallint AS attempt, e.created_at,
                   coalesce(e.run_at, e.created_at) AS run_at, e.args,
                   coalesce(e.tags, ARRAY[]::text[]) AS tags,
                   coalesce(e.errors, jsonb_build_array()) AS errors,
                   NULL::timestamptz AS finalized_at,
                   coalesce((SELECT coalesce(e.metadata || saved.metadata, saved.metadata)
                               FROM awa.attempts saved WHERE saved.lane_seq = a.lane_seq),
                            e.metadata) AS metadata
              FROM awa.running_attempts((SELECT rest FROM chunk)) a
              JOIN awa.lanes l USING (lane_id)
             CROSS JOIN LATERAL (SELECT x.* FROM awa.ready_entries x
                                  WHERE x.job_id = a.job_id AND x.lane_seq + 0 = a.lane_seq
                                 OFFSET 0) e) j
)
SELECT r.*
  FROM jobs_to_change s
 CROSS JOIN LATERAL awa.cancel_many(s.ids, s.lanes, s.seqs, s.slots, %(cancel_reason)s) r
UNION ALL
SELECT m.*
  FROM awa.cancel_running(ARRAY(SELECT id FROM claimed WHERE matches), %(cancel_reason)s) r
 CROSS JOIN LATERAL awa.moved(r.job_id, jsonb_build_object('state', 'running')) m
UNION ALL
SELECT n.* FROM claimed c, awa.not_moved(c.id, 'claimed') n WHERE NOT c.matches
