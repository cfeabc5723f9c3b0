-- Which workers serve a queue: those that name it, and those that serve all queues and know the
-- kinds of its jobs.

-- Returns whether a runtime would claim a job of this queue and kind.
CREATE OR REPLACE FUNCTION awa.would_claim(r awa.runtimes, p_queue text, p_kind text)
RETURNS boolean
LANGUAGE sql IMMUTABLE
    RETURN r.queues ? p_queue OR (r.all_queues_slots IS NOT NULL AND p_kind = ANY (r.kinds));

-- Returns the live workers that serve these queues without naming them. A worker counts if it knows
-- one of a queue's first kinds, or if the queue is empty.
-- index: runtimes_unsettled, the indexes of awa.front_kinds; deferred_jobs (queue, job_id) of parked
--        jobs
-- bound: 20 jobs of each lane, and 20 parked ones of each queue; nothing without such workers
-- params: queues (null: all that have lanes or parked jobs)
CREATE OR REPLACE FUNCTION awa.all_queues_workers(p_queues text[])
RETURNS TABLE (queue text, runtime_id uuid, is_empty boolean)
LANGUAGE plpgsql VOLATILE ROWS 10 AS $$
#variable_conflict use_column
DECLARE
    sample_jobs constant int := 20;
BEGIN
    PERFORM FROM awa.runtimes r WHERE r.state = 'alive' AND r.all_queues_slots IS NOT NULL;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    IF p_queues IS NULL THEN
        p_queues := ARRAY(
            WITH RECURSIVE parked(queue) AS (
                SELECT min(d.queue) FROM awa.deferred_jobs d WHERE d.state = 'available'
                UNION ALL
                SELECT (SELECT min(d.queue) FROM awa.deferred_jobs d
                         WHERE d.state = 'available' AND d.queue > parked.queue)
                  FROM parked WHERE parked.queue IS NOT NULL
            )
            SELECT parked.queue FROM parked WHERE parked.queue IS NOT NULL
             UNION
            SELECT lane.queue FROM awa.lanes lane);
    END IF;
    RETURN QUERY
    WITH lanes AS MATERIALIZED (
        SELECT lane.lane_id, lane.queue FROM awa.lanes lane WHERE lane.queue = ANY (p_queues)
    ), first_jobs AS (
        SELECT lanes.queue, unnest(front.kinds) AS kind
          FROM awa.front_kinds(ARRAY(SELECT lanes.lane_id FROM lanes), sample_jobs) front
          JOIN lanes USING (lane_id)
        UNION ALL
        SELECT q.queue, parked.kind FROM unnest(p_queues) q(queue) LEFT JOIN LATERAL (
            SELECT d.kind FROM awa.deferred_jobs d WHERE d.queue = q.queue AND d.state = 'available'
             ORDER BY d.job_id LIMIT sample_jobs) parked ON true
    ), given AS MATERIALIZED (
        SELECT job.queue, array_agg(job.kind) FILTER (WHERE job.kind IS NOT NULL) AS kinds
          FROM first_jobs job GROUP BY job.queue
    )
    SELECT given.queue, r.id, given.kinds IS NULL FROM given, awa.runtimes r
     WHERE r.state = 'alive' AND r.all_queues_slots IS NOT NULL AND NOT r.queues ? given.queue
       AND (given.kinds IS NULL OR given.kinds && r.kinds);
END $$;

-- Returns the live runtimes with each queue that they name, or in which they have jobs to run.
-- index: runtimes_unsettled, the indexes of awa.all_queues_workers
-- bound: the live runtimes, and the bound of awa.all_queues_workers for all queues
CREATE OR REPLACE FUNCTION awa.served_queues() RETURNS TABLE (id uuid, queue text)
LANGUAGE sql VOLATILE ROWS 100 AS $$
    SELECT r.id, jsonb_object_keys(r.queues) FROM awa.runtimes r WHERE r.state = 'alive'
    UNION ALL
    SELECT w.runtime_id, w.queue FROM awa.all_queues_workers(NULL) w WHERE NOT w.is_empty;
$$;
