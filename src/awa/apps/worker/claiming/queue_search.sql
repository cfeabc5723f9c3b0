-- name: record_all_queues
-- Records that a runtime also serves the queues that it doesn't name.
-- index: runtimes primary key
-- params: runtime, slots, exceptions (null: none), common_kinds
UPDATE awa.runtimes
   SET all_queues_slots = %(slots)s, except_queues = %(exceptions)s::text[],
       common_kinds = %(common_kinds)s::text[]
 WHERE id = %(runtime)s


-- name: arrivals
-- Returns the lanes that a search has to read, the queues in which a rule holds its jobs, and those
-- in which a claim would find jobs outside of lanes: held ones, or ones that a worker has returned.
-- For each queue with dedicated kinds, it also returns the kinds that remain for this worker.
-- `renamed` changes whenever operations have changed the kinds of jobs, which keep their places.
-- index: the indexes of awa.find_arrivals, awa.queues_holding_kinds, awa.queues_with_room,
--        awa.unknown_kinds and awa.dedicated_kinds; batch_operations_renames
-- bound: the bounds of these functions, the paused lanes, and the operations that rename jobs
-- params: runtime, kinds; named, seen, settled, mark (see awa.find_arrivals); paused (lanes);
--         exceptions (patterns of queues), max_kinds
WITH excepted AS MATERIALIZED (
    SELECT awa.like_patterns(%(exceptions)s::text[]) AS patterns
), deferred AS MATERIALIZED (
    SELECT job.queue, job.is_held
      FROM (SELECT awa.queues_holding_kinds(%(kinds)s::text[]), true
             UNION
            SELECT returned.queue, false FROM awa.unknown_kinds(%(max_kinds)s::int) returned
             WHERE returned.kind = ANY (%(kinds)s::text[]) AND returned.knowing > 0)
           job(queue, is_held)
     WHERE job.queue <> ALL (%(named)s::text[])
       AND NOT job.queue LIKE ANY ((TABLE excepted)::text[])
       AND NOT awa.is_paused_for(job.queue, %(runtime)s)
), held AS MATERIALIZED (
    SELECT ARRAY(SELECT deferred.queue FROM deferred WHERE deferred.is_held) AS queues
)
SELECT found.last_position, found.mark::text, found.seen::text,
       ARRAY(SELECT unnest(found.lanes) ORDER BY 1) AS lanes,
       pg_postmaster_start_time() AS server_started_at,
       ARRAY(SELECT lane.lane_id FROM awa.lanes lane
              WHERE lane.lane_id = ANY (%(paused)s::int[])
                AND NOT EXISTS (SELECT FROM awa.queue_meta m WHERE m.queue = lane.queue AND m.paused)
                AND NOT (SELECT awa.is_paused_runtime(%(runtime)s))) AS resumed,
       held.queues AS held,
       ARRAY(SELECT awa.queues_with_room(held.queues, %(kinds)s::text[])
              UNION
             SELECT deferred.queue FROM deferred WHERE NOT deferred.is_held) AS claimable,
       (SELECT coalesce(jsonb_object_agg(dedicated.queue, ARRAY(
                   SELECT unnest(%(kinds)s::text[]) EXCEPT SELECT unnest(dedicated.kinds))), '{}')
          FROM awa.dedicated_kinds() dedicated
         WHERE dedicated.kinds && %(kinds)s::text[]) AS remaining_kinds,
       (SELECT sum(o.processed)::bigint FROM awa.batch_operations o
         WHERE o.op_kind = 'set_kind' OR o.spec ->> 'op_kind' = 'set_kind') AS renamed
  FROM held, awa.find_arrivals(%(named)s::text[], %(seen)s::pg_snapshot, %(settled)s::bigint,
                               %(mark)s::xid8, (TABLE excepted)) found


-- name: search_lanes
-- Searches lanes for a job of these kinds.
-- index: the indexes of awa.search_lanes
-- bound: the given lanes, and about max_rows rows
-- params: runtime, kinds, max_rows; arrays of equal length: lanes, read_to, seen
SELECT lane_id, queue, is_paused, has_own, coalesce(other_kinds, '{}') AS other_kinds, read_to,
       seen::text, is_unfinished
  FROM awa.search_lanes(%(runtime)s, %(kinds)s::text[], %(max_rows)s, %(lanes)s::int[],
                        %(read_to)s::bigint[], %(seen)s::text[]::pg_snapshot[])
