-- name: cancel
-- Cancels the selected jobs that wait. A running one is cancelled at once, or after its attempt.
-- moves: available | scheduled | retryable | waiting_external | running -> cancelled
-- params: id (the operation), cancel_reason (null: none), ends_attempts, and the parameters of the
--         filter
-- A listed job that has started since is still meant if it would match as a waiting one.
WITH claimed AS MATERIALIZED (
    SELECT j.id, bool_or(j.is_last OR {filter}) IS TRUE AS matches,
           bool_or(%(ends_attempts)s AND j.state = 'running' AND {filter}) IS TRUE AS is_ended
      FROM (SELECT a.job_id AS id, e.kind, l.queue, s.state, l.priority,
                   (e.attempt + s.begun)::smallint AS attempt, e.created_at,
                   coalesce(e.run_at, e.created_at) AS run_at, e.args,
                   coalesce(e.tags, ARRAY[]::text[]) AS tags,
                   coalesce(e.errors, jsonb_build_array()) AS errors,
                   NULL::timestamptz AS finalized_at,
                   coalesce((SELECT coalesce(e.metadata || saved.metadata, saved.metadata)
                               FROM awa.attempts saved WHERE saved.lane_seq = a.lane_seq),
                            e.metadata) AS metadata,
                   EXISTS (SELECT FROM awa.last_attempts last
                            WHERE last.lane_seq = a.lane_seq OFFSET 0) AS is_last
              FROM (SELECT rest FROM chunk WHERE cardinality(rest) > 0) unlocked
             CROSS JOIN awa.running_attempts(unlocked.rest) a
              JOIN awa.lanes l USING (lane_id)
             CROSS JOIN LATERAL (SELECT x.* FROM awa.ready_entries x
                                  WHERE x.job_id = a.job_id AND x.lane_seq + 0 = a.lane_seq
                                 OFFSET 0) e
             CROSS JOIN (VALUES ('running', 1), ('available', 0)) s(state, begun)) j
     GROUP BY j.id
)
-- The attempts come first. Their ends lock a claim and then keys, and so does this statement.
SELECT r.*
  FROM chunk, awa.cancel_after_attempts(
           %(id)s, chunk.rest, ARRAY(SELECT id FROM claimed WHERE matches AND NOT is_ended),
           %(cancel_reason)s) r
UNION ALL
SELECT m.*
  FROM (SELECT array_agg(id) AS ids FROM claimed WHERE is_ended HAVING count(*) > 0) ending
 CROSS JOIN awa.cancel_running(ending.ids, %(cancel_reason)s) r
 CROSS JOIN LATERAL awa.moved(r.job_id, jsonb_build_object('state', 'running')) m
UNION ALL
SELECT r.*
  FROM jobs_to_change s
 CROSS JOIN LATERAL awa.cancel_many(s.ids, s.lanes, s.seqs, s.slots, %(cancel_reason)s) r
UNION ALL
SELECT n.* FROM claimed c, awa.not_moved(c.id, 'claimed') n WHERE NOT c.matches
