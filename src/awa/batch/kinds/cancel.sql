-- name: cancel
-- Cancels the selected jobs that wait. A running one is cancelled at once, or after its attempt.
-- moves: available | scheduled | retryable | waiting_external | running -> cancelled
-- params: id (the operation), cancel_reason (null: none), ends_attempts, and the parameters of the
--         filter
-- A listed job that has started since is still meant if it would match as a waiting one.
WITH lookup AS MATERIALIZED (
    SELECT rest AS ids FROM chunk
), claimed AS MATERIALIZED (
    SELECT j.id, bool_or(j.is_last OR {filter}) IS TRUE AS matches,
           bool_or(%(ends_attempts)s AND j.state = 'running' AND {filter}) IS TRUE AS is_ended
      FROM (SELECT k.id, k.kind, k.queue, s.state, k.priority, k.attempt - s.undone AS attempt,
                   k.created_at, k.run_at, k.args, k.tags, k.errors, k.finalized_at, k.metadata,
                   EXISTS (SELECT FROM awa.last_attempts last
                            WHERE last.lane_seq = k.lane_seq OFFSET 0) AS is_last
              FROM ({lane_rows} OFFSET 0) k,
                   (VALUES ('running', 0::smallint), ('available', 1::smallint)) s(state, undone)
             WHERE k.state = 'running' AND (SELECT cardinality(ids) > 0 FROM lookup)) j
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
