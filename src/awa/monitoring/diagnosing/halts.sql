-- name: blocked_keys
-- Returns the concurrency keys that stand still, grouped by the reason and the cause of their first
-- job, with the oldest such job and the number of jobs behind them. Large groups come first.
-- index: the indexes of awa.key_blockers and awa.copies_of; deferred_jobs_in_line
-- bound: the blocking jobs, the errors of keys_max of them, and count_max jobs for max_rows groups
-- params: max_rows, keys_max, count_max, ids_max; failures_min and wait_s, after which a retried job
--         counts
WITH blocking AS MATERIALIZED (
    SELECT DISTINCT ON (b.key) b.* FROM awa.key_blockers b
     WHERE b.reason = 'halted'
        OR (b.reason = 'handler' OR b.since < now() - make_interval(secs => %(wait_s)s)
            OR b.failures >= %(failures_min)s AND NOT awa.is_pacing('retried', b.errors -> -1))
           AND EXISTS (SELECT FROM awa.parked_jobs d WHERE d.concurrency_key = b.key OFFSET 0)
     ORDER BY b.key, b.reason <> 'handler', b.job_id
), causes AS (
    SELECT b.reason, awa.error_fingerprint(b.error) AS cause,
           min(b.error ->> 'kind') AS error, count(*) AS keys, array_agg(b.key) AS names,
           min(b.job_id) AS job_id, max(b.failures) AS failures,
           min(b.failures) AS fewest_failures,
           count(*) FILTER (WHERE EXISTS (SELECT FROM awa.copies_of(b.job_id))) AS copied,
           (array_agg(b.job_id ORDER BY b.job_id))[:%(ids_max)s] AS job_ids,
           array_agg(DISTINCT b.kind) AS kinds, array_agg(DISTINCT b.queue) AS queues
      FROM (SELECT k.*, k.errors -> -1 AS error
              FROM (SELECT * FROM blocking ORDER BY job_id LIMIT %(keys_max)s) k OFFSET 0) b
     GROUP BY 1, 2 ORDER BY keys DESC, job_id LIMIT %(max_rows)s
)
SELECT c.reason, c.cause, c.error, c.keys, c.job_id, c.failures, c.kinds, c.queues,
       c.fewest_failures, c.job_ids, c.copied,
       (SELECT count(*) FROM blocking) AS all_keys,
       (SELECT count(*) FROM (
               SELECT FROM unnest(c.names) k(key) CROSS JOIN LATERAL (
                      (SELECT FROM awa.jobs_in_line d
                        WHERE d.concurrency_key = k.key AND d.has_turn IS NULL
                        ORDER BY d.has_turn, d.position LIMIT %(count_max)s)
                      UNION ALL
                      (SELECT FROM awa.parked_jobs d
                        WHERE c.reason = 'handler' AND d.concurrency_key = k.key
                          AND NOT d.is_sequential
                        ORDER BY d.priority, d.job_id LIMIT %(count_max)s)) j
                LIMIT %(count_max)s) b) AS behind
  FROM causes c
 ORDER BY c.keys DESC, c.job_id


-- name: keys_awaiting_signals
-- Returns, by kind and signals, the workflows that wait for a signal while jobs have waited long
-- for their keys, with the oldest of these workflows and a job behind it.
-- index: the indexes of awa.parked_keys and awa.signals_holding_key
-- bound: keys_max keys, of which late_max are examined; ids_max jobs and holders for each key
-- params: keys_max, late_max, ids_max, wait_s, max_rows
WITH late AS MATERIALIZED (
    SELECT k.key, waiting.job_id FROM awa.parked_keys(NULL, %(keys_max)s::int) k
     CROSS JOIN LATERAL (
           SELECT p.job_id
             FROM (SELECT d.job_id, d.deferred_at FROM awa.deferred_jobs d
                    WHERE d.concurrency_key = k.key AND d.state = 'available' AND d.held_by IS NULL
                    ORDER BY d.priority, d.job_id LIMIT %(ids_max)s) p
            WHERE p.deferred_at < now() - make_interval(secs => %(wait_s)s) LIMIT 1) waiting
     LIMIT %(late_max)s
)
SELECT DISTINCT ON (s.kind, s.signals) s.*, late.job_id AS waiting_id,
       count(*) OVER (PARTITION BY s.kind, s.signals) AS workflows
  FROM late, awa.signals_holding_key(late.key, %(ids_max)s::int) s
 ORDER BY s.kind, s.signals, s.job_id LIMIT %(max_rows)s
