-- name: use_of_queues
-- Returns each queue, and whether it has jobs, settings, or a worker that names it.
-- index: deferred_jobs (queue, job_id), finished_jobs_by_queue; the indexes of awa.lane_stretches,
--        ready_entries (lane_id, lane_seq)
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
), with_backlog AS MATERIALIZED (
    SELECT lane.queue
      FROM awa.lane_stretches(ARRAY(SELECT lane_id FROM awa.lanes JOIN others USING (queue))) span
      JOIN awa.lanes lane USING (lane_id)
     WHERE EXISTS (SELECT FROM awa.lane_entries job
                    WHERE job.lane_id = span.lane_id
                      AND job.lane_seq >= span.first_seq AND job.lane_seq < span.past_seq
                      AND (job.lane_seq <@ span.dead) IS NOT TRUE OFFSET 0)
)
SELECT queue, true AS is_used FROM used
UNION ALL
SELECT others.queue,
       others.queue IN (SELECT queue FROM with_backlog)
       OR EXISTS (SELECT FROM awa.finished_jobs job WHERE job.queue = others.queue OFFSET 0)
  FROM others
