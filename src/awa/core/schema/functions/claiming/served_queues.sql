-- Which workers serve a queue: those that name it, and those that serve all queues, have no
-- exception for it, and know the kinds of its jobs. The latter leave a queue's *dedicated* kinds to
-- the former.

-- Returns patterns of queues, in which only `*` is special, as patterns for LIKE. They are rewritten
-- as one text, which is much faster. A queue's name has no line breaks.
CREATE OR REPLACE FUNCTION awa.like_patterns(p_patterns text[]) RETURNS text[]
LANGUAGE sql STABLE
    RETURN string_to_array(replace(replace(replace(replace(
        array_to_string(coalesce(p_patterns, '{}'), E'\n'),
        E'\\', E'\\\\'), '%', E'\\%'), '_', E'\\_'), '*', '%'), E'\n');

-- Returns whether a queue matches one of these patterns. For many queues, call awa.like_patterns
-- once instead.
CREATE OR REPLACE FUNCTION awa.is_excepted(p_queue text, p_patterns text[]) RETURNS boolean
LANGUAGE sql STABLE RETURN p_queue LIKE ANY (awa.like_patterns(p_patterns));

-- Returns whether a runtime looks for its kinds in a queue that it doesn't name.
CREATE OR REPLACE FUNCTION awa.takes_unnamed(r awa.runtimes, p_queue text) RETURNS boolean
LANGUAGE sql STABLE
    RETURN r.all_queues_slots IS NOT NULL AND NOT r.queues ? p_queue
       AND (r.except_queues IS NULL OR NOT awa.is_excepted(p_queue, r.except_queues));

-- Returns each of these queues with the live runtimes for which awa.takes_unnamed is true. Runtimes
-- with the same queues and exceptions share a row.
-- index: runtimes_unsettled
-- bound: the queues, times the patterns of each such group
CREATE OR REPLACE FUNCTION awa.unnamed_takers(p_queues text[])
RETURNS TABLE (queue text, runtimes uuid[])
LANGUAGE sql STABLE AS $$
    WITH alike AS MATERIALIZED (
        SELECT r.queues, awa.like_patterns(r.except_queues) AS exceptions, array_agg(r.id) AS ids
          FROM awa.runtimes r WHERE r.state = 'alive' AND r.all_queues_slots IS NOT NULL
         GROUP BY r.queues, r.except_queues
    )
    SELECT given.queue, alike.ids FROM alike, (SELECT DISTINCT unnest(p_queues)) given(queue)
     WHERE NOT alike.queues ? given.queue AND NOT given.queue LIKE ANY (alike.exceptions);
$$;

-- Returns whether a runtime claims a kind in the queues that it doesn't name.
CREATE OR REPLACE FUNCTION awa.takes_kind(r awa.runtimes, p_kind text) RETURNS boolean
LANGUAGE sql IMMUTABLE
    RETURN p_kind = ANY (r.kinds) AND (p_kind = ANY (r.common_kinds)) IS NOT TRUE;

-- Returns each queue that a worker names, with the kinds that those workers know. A worker counts
-- for a minute after its end, so that its restart doesn't send its jobs to smaller machines.
-- index: runtimes_unsettled, runtimes_ended
-- bound: the distinct queues and kinds of those runtimes
CREATE OR REPLACE FUNCTION awa.dedicated_kinds() RETURNS TABLE (queue text, kinds text[])
LANGUAGE sql STABLE ROWS 10 AS $$
    SELECT named.queue, array_agg(DISTINCT known.kind)
      FROM (SELECT DISTINCT r.queues, r.kinds FROM awa.runtimes r
             WHERE r.state = 'alive' OR r.ended_at > now() - interval '1 minute') worker,
           jsonb_object_keys(worker.queues) named(queue), unnest(worker.kinds) known(kind)
     GROUP BY named.queue;
$$;

-- Returns whether a runtime would claim a job of this queue and kind, unless the kind is dedicated.
CREATE OR REPLACE FUNCTION awa.would_claim(r awa.runtimes, p_queue text, p_kind text)
RETURNS boolean
LANGUAGE sql STABLE
    RETURN r.queues ? p_queue OR (awa.takes_kind(r, p_kind) AND awa.takes_unnamed(r, p_queue));

-- Returns the live workers that serve these queues without naming them. A worker counts if it knows
-- the kind of an available job, if it runs a job of the queue, or if no job is available.
-- Dedicated kinds don't count.
-- index: runtimes_unsettled, the indexes of awa.queue_kinds and awa.open_attempts; deferred_jobs
--        (queue, job_id) of parked jobs
-- bound: the bound of awa.queue_kinds, and the jobs of such workers; nothing without such workers
-- params: queues (null: all that have lanes or parked jobs)
CREATE OR REPLACE FUNCTION awa.all_queues_workers(p_queues text[])
RETURNS TABLE (queue text, runtime_id uuid, is_empty boolean)
LANGUAGE plpgsql VOLATILE ROWS 10 AS $$
#variable_conflict use_column
BEGIN
    PERFORM FROM awa.runtimes r WHERE r.state = 'alive' AND r.all_queues_slots IS NOT NULL;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    RETURN QUERY
    WITH unnamed AS MATERIALIZED (
        SELECT * FROM awa.unnamed_takers(coalesce(p_queues, awa.queues_with_lanes()))
    ), available AS MATERIALIZED (
        SELECT job.queue, array_agg(job.kind) AS kinds
          FROM awa.queue_kinds(ARRAY(SELECT DISTINCT unnamed.queue FROM unnamed)) job
         GROUP BY job.queue
    )
    SELECT unnamed.queue, r.id, available.kinds IS NULL
      FROM unnamed LEFT JOIN available USING (queue)
      LEFT JOIN awa.dedicated_kinds() dedicated USING (queue)
      JOIN awa.runtimes r ON r.state = 'alive' AND r.id = ANY (unnamed.runtimes)
     WHERE (available.kinds IS NULL AND (r.kinds <@ dedicated.kinds) IS NOT TRUE)
        OR EXISTS (SELECT FROM unnest(available.kinds) kind
                    WHERE awa.takes_kind(r, kind)
                      AND (kind = ANY (dedicated.kinds)) IS NOT TRUE)
        OR (r.id, unnamed.queue) IN (
               SELECT worker.id, lane.queue FROM awa.runtimes worker,
                      awa.open_attempts(worker.id, worker.open_since - interval '1 second') running
                 JOIN awa.lanes lane USING (lane_id)
                WHERE worker.state = 'alive' AND worker.all_queues_slots IS NOT NULL);
END $$;

-- Returns the queues that have lanes or parked jobs.
-- index: deferred_jobs (queue, job_id) of parked jobs
-- bound: the lanes, and one probe for each queue with parked jobs
CREATE OR REPLACE FUNCTION awa.queues_with_lanes() RETURNS text[]
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN ARRAY(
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

-- Returns the kinds of available jobs that the workers which serve all queues leave in their place,
-- and that no other worker claims. A worker that names a queue claims all kinds, and returns those
-- that it doesn't know: see awa.unknown_kinds.
-- index: runtimes_unsettled, the indexes of awa.queue_kinds
-- bound: the bound of awa.queue_kinds; nothing without such workers
-- params: as awa.all_queues_workers
CREATE OR REPLACE FUNCTION awa.unclaimed_kinds(p_queues text[])
RETURNS TABLE (queue text, kind text)
LANGUAGE plpgsql VOLATILE ROWS 10 AS $$
BEGIN
    PERFORM FROM awa.runtimes r WHERE r.state = 'alive' AND r.all_queues_slots IS NOT NULL;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    RETURN QUERY
    WITH unnamed AS MATERIALIZED (
        SELECT taker.queue, array_agg(runtime.id) AS runtimes
          FROM awa.unnamed_takers(coalesce(p_queues, awa.queues_with_lanes())) taker,
               unnest(taker.runtimes) runtime(id)
         GROUP BY taker.queue
    )
    SELECT job.queue, job.kind
      FROM awa.queue_kinds(ARRAY(SELECT unnamed.queue FROM unnamed)) job
      JOIN unnamed ON unnamed.queue = job.queue
     WHERE NOT EXISTS (
           SELECT FROM awa.runtimes r
            WHERE r.state = 'alive'
              AND (r.queues ? job.queue
                   OR awa.takes_kind(r, job.kind) AND r.id = ANY (unnamed.runtimes)));
END $$;
