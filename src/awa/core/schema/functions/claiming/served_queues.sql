-- Which workers serve a queue: those that name it, and those that serve all queues and know the
-- kinds of its jobs.

-- Returns whether a runtime would claim a job of this queue and kind.
CREATE OR REPLACE FUNCTION awa.would_claim(r awa.runtimes, p_queue text, p_kind text)
RETURNS boolean
LANGUAGE sql IMMUTABLE
    RETURN r.queues ? p_queue OR (r.all_queues_slots IS NOT NULL AND p_kind = ANY (r.kinds));

-- Returns the kinds of the first waiting jobs of a queue, or null if none waits.
-- index: the indexes of awa.read_kinds; deferred_jobs (queue, job_id) of parked jobs
-- bound: 20 jobs of each lane, and 20 parked or held ones
CREATE OR REPLACE FUNCTION awa.first_kinds(p_queue text) RETURNS text[]
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off
SET jit = off AS $$
DECLARE
    sample_jobs constant int := 20;
BEGIN
    RETURN nullif(ARRAY(
        SELECT unnest(front.other_kinds)
          FROM awa.lanes lane, awa.read_kinds(lane.lane_id, '{}', 0, sample_jobs) front
         WHERE lane.queue = p_queue
         UNION
        (SELECT parked.kind FROM awa.deferred_jobs parked
          WHERE parked.queue = p_queue AND parked.state = 'available'
          ORDER BY parked.job_id LIMIT sample_jobs)), '{}');
END $$;

-- Returns the live workers that serve these queues without naming them. A worker counts if it knows
-- one of a queue's first kinds, or if the queue is empty.
-- index: runtimes_unsettled, the indexes of awa.first_kinds
-- bound: the bound of awa.first_kinds for each queue; nothing if no worker serves all queues
-- params: queues (null: all that have lanes or parked jobs)
CREATE OR REPLACE FUNCTION awa.all_queues_workers(p_queues text[])
RETURNS TABLE (queue text, runtime_id uuid, is_empty boolean)
LANGUAGE plpgsql VOLATILE ROWS 10 SET jit = off AS $$
#variable_conflict use_column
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
            SELECT lane.queue FROM awa.lanes lane
              JOIN awa.used_lanes() used(lane_id) USING (lane_id));
    END IF;
    RETURN QUERY
    WITH given AS MATERIALIZED (
        SELECT q.queue, awa.first_kinds(q.queue) AS kinds FROM unnest(p_queues) q(queue)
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
