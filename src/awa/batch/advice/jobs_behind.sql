-- name: job_behind
-- Returns a job that could start, but waits behind a flood of matching jobs at the front of its
-- lane. It is looked for at the lane's end, where new jobs arrive.
-- index: lanes (queue, priority), ready_entries (lane_id, lane_seq), the indexes of
--        awa.waiting_positions and awa.lane_available
-- bound: front_rows and end_rows rows for each lane; the caller sets a time limit
-- params: flood_queues and flood_priorities (of the same length), front_rows, flood_jobs (how many
--         of these rows have to match), end_rows, and the parameters of the filter
SELECT other.id
  FROM unnest(%(flood_queues)s::text[], %(flood_priorities)s::smallint[]) pair(queue, priority)
  JOIN awa.lanes lane ON (lane.queue, lane.priority) = (pair.queue, pair.priority)
 CROSS JOIN LATERAL awa.waiting_positions(lane.lane_id, 0, %(front_rows)s) front
 CROSS JOIN LATERAL (
       SELECT j.lane_seq
         FROM (SELECT j.* FROM awa.lane_available j
                WHERE j.lane_id = lane.lane_id AND j.lane_seq >= lower(front.seqs)
                  AND j.lane_seq < front.next_seq AND {filter}
                ORDER BY j.lane_seq OFFSET %(flood_jobs)s - 1 LIMIT 1) j
        -- If a rule holds the flood, the other jobs pass it already.
        WHERE awa.queue_can_run(j.queue, j.kind) AND NOT ({is_held}) OFFSET 0) flood
 CROSS JOIN LATERAL (
       SELECT min(entry.lane_seq) AS first_seq
         FROM (SELECT stored.lane_seq FROM awa.lane_rows stored
                WHERE stored.lane_id = lane.lane_id AND stored.unclaimed
                  AND stored.lane_seq > flood.lane_seq
                ORDER BY stored.lane_seq DESC LIMIT %(end_rows)s) entry) lane_end
 CROSS JOIN LATERAL (
       SELECT j.id
         FROM (SELECT j.* FROM awa.lane_available j
                WHERE j.lane_id = lane.lane_id AND j.lane_seq >= lane_end.first_seq
                  AND ({filter}) IS NOT TRUE OFFSET 0) j
        WHERE awa.queue_can_run(j.queue, j.kind) AND NOT ({is_held}) LIMIT 1) other
 LIMIT 1
