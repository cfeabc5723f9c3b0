-- name: use_of_queues
-- Returns each queue, and whether it has jobs, settings, or a worker that names it.
-- index: deferred_jobs (queue, job_id), finished_jobs_by_queue; the indexes of awa.lane_backlog_of
-- bound: the first waiting job of each queue, and the live runtimes
-- params: with_jobs (the queues that have running or completed jobs)
WITH RECURSIVE deferred(queue) AS (
    SELECT min(job.queue) FROM awa.deferred_jobs job
    UNION ALL
    SELECT (SELECT min(job.queue) FROM awa.deferred_jobs job WHERE job.queue > deferred.queue)
      FROM deferred WHERE deferred.queue IS NOT NULL
), used AS MATERIALIZED (
    SELECT unnest(%(with_jobs)b::text[]) AS queue
    UNION
    SELECT queue FROM deferred WHERE queue IS NOT NULL
    UNION
    SELECT jsonb_object_keys(queues) FROM awa.runtimes WHERE state = 'alive'
    UNION
    SELECT queue FROM awa.queue_meta
     WHERE paused OR dlq_enabled OR enqueue_shards > 1
        OR num_nonnulls(description, max_running, rate_limit) > 0
), others AS (
    (SELECT queue FROM awa.lanes UNION SELECT queue FROM awa.queue_meta)
    EXCEPT
    SELECT queue FROM used
)
SELECT queue, true AS is_used FROM used
UNION ALL
SELECT others.queue,
       EXISTS (SELECT FROM awa.finished_jobs job WHERE job.queue = others.queue OFFSET 0)
       OR EXISTS (SELECT FROM awa.lane_backlog_of(ARRAY[others.queue], NULL) OFFSET 0)
  FROM others
