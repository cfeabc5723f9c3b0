-- Running jobs, found through their runtimes instead of the lanes. The columns are the same as in
-- awa.jobs.
-- index: lane_claims (runtime_id, claimed_at), attempts (runtime_id), attempt_closures
--        (lane_id, claim_no), then ready_entries (lane_id, lane_seq)
-- bound: the runtimes' attempts, and the claims since the oldest that may still be open
CREATE OR REPLACE VIEW awa.running_jobs AS
SELECT r.job_id AS id, r.kind, l.queue, 'running' AS state, l.priority,
       (r.attempt + 1)::smallint AS attempt, r.max_attempts, r.args,
       coalesce(r.tags, '{}') AS tags,
       coalesce(r.metadata - '_awa_progress', '{}')
           || coalesce((SELECT a.metadata FROM awa.attempts a WHERE a.lane_seq = r.lane_seq),
                       '{}') AS metadata,
       coalesce(r.errors, '[]') AS errors,
       coalesce(r.run_at, r.created_at) AS run_at, r.created_at, r.ready_at,
       o.claimed_at AS attempted_at,
       NULL::timestamptz AS finalized_at, o.deadline_at, t.id AS runtime_id, l.enqueue_shard,
       coalesce((SELECT a.progress FROM awa.attempts a WHERE a.lane_seq = r.lane_seq),
                r.metadata -> '_awa_progress') AS progress
  FROM awa.runtimes t
 CROSS JOIN LATERAL awa.open_attempts(t.id, t.open_since - interval '1 second') o
  JOIN awa.lanes l ON l.lane_id = o.lane_id
 CROSS JOIN LATERAL (SELECT e.* FROM awa.ready_entries e
                      WHERE e.lane_id = o.lane_id AND e.lane_seq = o.lane_seq OFFSET 0) r
 WHERE NOT t.settled;

-- The jobs that their keys wait for because of a failure. `reason` is halted or retried for a
-- sequential job, or handler if an attempt has ended a minute ago and its handler hasn't. A job that
-- has failed three times also counts while it runs, so that its key doesn't seem to recover at each
-- attempt.
-- index: finished_jobs_halting, deferred_jobs_with_turn; the indexes of awa.running_jobs
CREATE OR REPLACE VIEW awa.key_blockers AS
SELECT 'halted' AS reason, f.concurrency_key AS key, f.job_id, f.kind, f.queue,
       f.attempt::int AS failures, f.finalized_at AS since, f.errors
  FROM awa.finished_jobs f WHERE awa.halts_key(f.concurrency_key, f.state, f.metadata)
UNION ALL
SELECT 'retried', d.concurrency_key, d.job_id, d.kind, d.queue, d.attempt, d.deferred_at, d.errors
  FROM awa.deferred_jobs d WHERE d.has_turn AND (d.state = 'retryable') IS TRUE
UNION ALL
SELECT 'retried', (SELECT e.concurrency_key FROM awa.ready_entries e
                    WHERE e.job_id = r.id ORDER BY e.lane_seq + 0 DESC LIMIT 1),
       r.id, r.kind, r.queue, r.attempt - 1, r.attempted_at, r.errors
  FROM awa.running_jobs r
 WHERE r.attempt > 3 AND r.metadata ? '_awa_sequential'
   AND r.errors -> -1 -> 'attempt' = to_jsonb(r.attempt - 1)
UNION ALL
SELECT 'handler', j.concurrency_key, h.job_id, j.kind, j.queue, j.attempt, h.ended_at, NULL
  FROM awa.awaited_handlers h CROSS JOIN LATERAL (
       SELECT d.concurrency_key, d.kind, d.queue, d.attempt FROM awa.deferred_jobs d
        WHERE d.job_id = h.job_id
       UNION ALL
       SELECT f.concurrency_key, f.kind, f.queue, f.attempt FROM awa.finished_jobs f
        WHERE f.job_id = h.job_id
          -- A failed workflow's children aren't stopping: see awa.borrow_permit.
          AND (f.state <> 'failed' OR h.runtime_id <> awa.no_runtime()) OFFSET 0) j
 WHERE h.ended_at < now() - interval '1 minute' AND j.concurrency_key IS NOT NULL;
