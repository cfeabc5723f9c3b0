-- name: interrupted_jobs
-- Returns the waiting and running jobs that shutdowns have interrupted at least `times` times, or
-- that have gone last after a shutdown.
-- index: the indexes of awa.waiting_positions, awa.running_jobs and awa.waiting_places;
--        ready_entries (lane_id, lane_seq); events_by_action
-- bound: max_rows jobs of each open resume lane, the running jobs, and ten jobs for each event
-- params: times, max_rows, max_events, window_s
WITH jobs AS MATERIALIZED (
    SELECT job.job_id, job.kind, lane.queue, job.metadata
      FROM (SELECT l.lane_id, l.queue FROM awa.lanes l
             WHERE l.copy = awa.resume_copy() AND NOT l.is_closed OFFSET 0) lane
     CROSS JOIN awa.waiting_positions(lane.lane_id, 0, %(max_rows)s::int) waiting
     CROSS JOIN unnest(waiting.seqs) span
     CROSS JOIN LATERAL (SELECT e.job_id, e.kind, e.metadata FROM awa.ready_entries e
                          WHERE e.lane_id = lane.lane_id AND e.lane_seq >= lower(span)
                            AND e.lane_seq < upper(span) ORDER BY e.lane_seq OFFSET 0) job
    UNION ALL
    SELECT r.id, r.kind, r.queue, r.metadata FROM awa.running_jobs r
     WHERE (SELECT EXISTS (SELECT FROM awa.lanes l WHERE l.copy = awa.resume_copy()))
    UNION ALL
    SELECT job.*
      FROM (SELECT DISTINCT jsonb_array_elements(event.details -> 'job_ids')::bigint AS id
              FROM (SELECT e.details FROM awa.events e
                     WHERE e.action = 'worker.interrupted_again'
                       AND e.at > now() - make_interval(secs => %(window_s)s)
                     ORDER BY e.at DESC LIMIT %(max_events)s::int) event) named
     CROSS JOIN LATERAL (SELECT w.id, w.kind, w.queue, w.metadata FROM awa.waiting_places w
                          WHERE w.id = named.id OFFSET 0) job
), counted AS (
    SELECT job.job_id, job.kind, job.queue, awa.goes_last(job.metadata) AS goes_last,
           CASE jsonb_typeof(job.metadata -> '_awa_interruptions')
           WHEN 'number' THEN job.metadata -> '_awa_interruptions' ELSE '0' END AS interruptions
      FROM jobs job
)
SELECT DISTINCT job.* FROM counted job
 WHERE job.goes_last OR job.interruptions >= to_jsonb(%(times)s::int)
 ORDER BY job.interruptions DESC, job.job_id LIMIT %(max_rows)s::int
