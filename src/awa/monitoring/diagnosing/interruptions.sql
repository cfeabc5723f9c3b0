-- name: interrupted_jobs
-- Returns the waiting and running jobs that shutdowns have interrupted at least `times` times.
-- index: the indexes of awa.waiting_positions and awa.running_jobs; ready_entries (lane_id,
--        lane_seq)
-- bound: max_rows jobs of each open resume lane, and the running jobs
-- params: times, max_rows
WITH jobs AS MATERIALIZED (
    SELECT job.job_id, job.kind, lane.queue, job.metadata -> '_awa_interruptions' AS count
      FROM (SELECT l.lane_id, l.queue FROM awa.lanes l
             WHERE l.copy = awa.resume_copy() AND NOT l.is_closed OFFSET 0) lane
     CROSS JOIN awa.waiting_positions(lane.lane_id, 0, %(max_rows)s::int) waiting
     CROSS JOIN unnest(waiting.seqs) span
     CROSS JOIN LATERAL (SELECT e.job_id, e.kind, e.metadata FROM awa.ready_entries e
                          WHERE e.lane_id = lane.lane_id AND e.lane_seq >= lower(span)
                            AND e.lane_seq < upper(span) ORDER BY e.lane_seq OFFSET 0) job
    UNION
    SELECT r.id, r.kind, r.queue, r.metadata -> '_awa_interruptions' FROM awa.running_jobs r
     WHERE (SELECT EXISTS (SELECT FROM awa.lanes l WHERE l.copy = awa.resume_copy()))
)
SELECT job.job_id, job.kind, job.queue, job.count AS interruptions FROM jobs job
 WHERE jsonb_typeof(job.count) = 'number' AND job.count >= to_jsonb(%(times)s::int)
 ORDER BY job.count DESC, job.job_id LIMIT %(max_rows)s::int
