-- The exact kinds of a queue's available jobs.
--
-- An index of the kinds in lanes would slow down every enqueue. Instead, the leader reads the
-- waiting jobs once, and records in awa.lane_kinds where each kind is. A reader checks that the
-- last job of each kind still waits, and reads only what that record leaves open. So the answer
-- doesn't depend on the leader, but its speed does.

-- Returns an up-to-date record for each lane that has rows, and how many jobs were read for it.
-- index: lane_kinds_by_lane, ready_entries (lane_id, lane_seq), the indexes of awa.unclaimed_spans
-- bound: one probe for each recorded kind, and p_limit rows that the records leave open
-- params: lanes; the position before which to stop, and the limit (both null: read everything)
CREATE OR REPLACE FUNCTION awa.read_lane_kinds(p_lanes int[], p_until bigint, p_limit int)
RETURNS TABLE (lane_id int, read_to bigint, kinds text[], seqs int8range[], walked bigint)
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off
SET enable_mergejoin = off AS $$
#variable_conflict use_column
BEGIN
    RETURN QUERY
    WITH lanes AS MATERIALIZED (
        SELECT lane.*, recorded.kinds AS waiting_kinds, recorded.seqs AS waiting_seqs,
               recorded.read_to,
               lane.seqs * int8multirange(int8range(0, p_until))
                   * (int8multirange(int8range(recorded.read_to, NULL)) + recorded.lost) AS unread
          FROM awa.unclaimed_spans(p_lanes) lane CROSS JOIN LATERAL (
               SELECT coalesce(max(entry.read_to), 0) AS read_to,
                      array_agg(entry.kind) FILTER (WHERE entry.waits) AS kinds,
                      array_agg(entry.seqs) FILTER (WHERE entry.waits) AS seqs,
                      coalesce(range_agg(entry.seqs) FILTER (WHERE entry.waits IS NOT TRUE), '{}')
                          AS lost
                 FROM (SELECT stored.read_to, known.kind, known.seqs,
                              (SELECT CASE WHEN lane.has_tombstones THEN job.lane_seq
                                               <@ awa.dead_between(job.lane_id, job.lane_seq,
                                                                   job.lane_seq) END IS NOT TRUE
                                 FROM awa.lane_rows job
                                WHERE upper(known.seqs) - 1 <@ lane.seqs
                                  AND job.lane_id = lane.lane_id AND job.unclaimed
                                  AND job.lane_seq = upper(known.seqs) - 1
                                  AND (job.kind = known.kind) IS TRUE LIMIT 1) AS waits
                         FROM awa.lane_kinds stored
                         LEFT JOIN unnest(stored.kinds, stored.seqs) known(kind, seqs) ON true
                        WHERE stored.lane_id = lane.lane_id OFFSET 0) entry) recorded
    ), spans AS MATERIALIZED (
        SELECT lanes.lane_id, span, CASE WHEN lanes.has_tombstones
                   THEN awa.dead_between(lanes.lane_id, lower(span), upper(span)) END AS dead
          FROM lanes, unnest(lanes.unread) span
    ), read AS MATERIALIZED (
        -- Jobs that have left count as read, and have no kind.
        SELECT job.lane_id, job.kind, count(*) AS jobs,
               int8range(min(job.lane_seq), max(job.lane_seq) + 1) AS seqs
          FROM (SELECT spans.lane_id, entry.lane_seq,
                       CASE WHEN (entry.lane_seq <@ spans.dead) IS NOT TRUE THEN entry.kind END
                  FROM spans CROSS JOIN LATERAL (
                       SELECT entry.lane_seq, entry.kind FROM awa.lane_rows entry
                        WHERE entry.lane_id = spans.lane_id AND entry.unclaimed
                          AND entry.lane_seq >= lower(span) AND entry.lane_seq < upper(span)
                        ORDER BY entry.lane_seq LIMIT p_limit) entry
                 LIMIT p_limit) job(lane_id, lane_seq, kind)
         GROUP BY job.lane_id, job.kind
    ), merged AS (
        SELECT part.lane_id, part.kind, range_merge(range_agg(part.seqs)) AS seqs,
               sum(part.jobs) AS jobs, max(part.read_to) AS recorded_to,
               max(upper(part.seqs)) FILTER (WHERE part.jobs > 0) AS read_to
          FROM (SELECT lanes.lane_id, known.kind, 0, known.seqs, lanes.read_to FROM lanes
                  LEFT JOIN unnest(lanes.waiting_kinds, lanes.waiting_seqs) known(kind, seqs) ON true
                UNION ALL
                SELECT read.lane_id, read.kind, read.jobs, read.seqs, 0 FROM read)
               part(lane_id, kind, jobs, seqs, read_to)
         GROUP BY part.lane_id, part.kind
    )
    -- If the limit was reached, the reading may have stopped before the end of an older record.
    SELECT merged.lane_id,
           CASE WHEN (SELECT sum(read.jobs) FROM read) = p_limit THEN max(merged.read_to)
                ELSE greatest(max(merged.read_to), max(merged.recorded_to)) END,
           coalesce(array_agg(merged.kind) FILTER (WHERE merged.kind IS NOT NULL), '{}'),
           coalesce(array_agg(merged.seqs) FILTER (WHERE merged.kind IS NOT NULL), '{}'),
           sum(merged.jobs)::bigint
      FROM merged GROUP BY merged.lane_id;
END $$;

-- Updates the records of the lanes that a worker serves without naming them, deletes the others,
-- and returns the number of jobs that it has read.
-- index: the indexes of awa.read_lane_kinds
-- bound: the lanes, and p_limit rows
-- params: a position up to which no enqueue is open any more; the limit
CREATE OR REPLACE FUNCTION awa.record_lane_kinds(p_settled bigint, p_limit int) RETURNS bigint
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    lanes constant int[] := ARRAY(
        SELECT lane.lane_id FROM awa.lanes lane WHERE lane.queue IN (
            SELECT queue FROM awa.unnamed_takers(ARRAY(SELECT queue FROM awa.lanes))));
    jobs_read bigint;
BEGIN
    -- One statement, so that it deletes no record that was added after the lanes were read.
    WITH renewed AS MATERIALIZED (
        SELECT * FROM awa.read_lane_kinds(lanes, p_settled + 1, p_limit) lane WHERE lane.walked > 0
    ), outdated AS (
        DELETE FROM awa.lane_kinds stored
         WHERE stored.lane_id IN (SELECT renewed.lane_id FROM renewed)
            OR stored.lane_id NOT IN (SELECT unnest(lanes))
    ), stored AS (
        INSERT INTO awa.lane_kinds (lane_id, read_to, kinds, seqs)
        SELECT renewed.lane_id, renewed.read_to, renewed.kinds, renewed.seqs FROM renewed
    )
    SELECT coalesce(sum(renewed.walked), 0) INTO jobs_read FROM renewed;
    RETURN jobs_read;
END $$;

-- Returns the kinds of the jobs that are available in these queues, in a lane or parked.
-- index: the indexes of awa.read_lane_kinds; deferred_jobs_by_state
-- bound: one probe for each kind, and the jobs that the leader hasn't read yet
CREATE OR REPLACE FUNCTION awa.queue_kinds(p_queues text[]) RETURNS TABLE (queue text, kind text)
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off SET enable_bitmapscan = off AS $$
#variable_conflict use_column
BEGIN
    RETURN QUERY
    WITH RECURSIVE lanes AS MATERIALIZED (
        SELECT lane.lane_id, lane.queue FROM awa.lanes lane WHERE lane.queue = ANY (p_queues)
    ), parked(queue, kind) AS (
        SELECT unnest(p_queues), ''
        UNION ALL
        -- Skip to the next kind in the index. The subquery rules out the other partial indexes.
        SELECT parked.queue, job.kind FROM parked CROSS JOIN LATERAL (
            SELECT job.kind FROM awa.deferred_jobs job
             WHERE nullif(job.state, 'scheduled') IS NOT NULL
               AND job.state = (SELECT 'available') AND job.queue = parked.queue
               AND job.kind > parked.kind ORDER BY job.kind LIMIT 1) job
    )
    SELECT lanes.queue, unnest(lane.kinds)
      FROM awa.read_lane_kinds(ARRAY(SELECT lanes.lane_id FROM lanes), NULL, NULL) lane
      JOIN lanes USING (lane_id)
     UNION
    SELECT parked.queue, parked.kind FROM parked WHERE parked.kind <> '';
END $$;
