-- name: age_next_lanes
-- Ages the lanes after a given lane. Returns how many it examined, the last one, and how many
-- changed.
-- index: lanes primary key, and the indexes of awa.age_lanes
-- bound: lanes_max lanes
-- params: after (a lane id), lanes_max, step_s, now
SELECT p.lanes, p.last_lane,
       awa.age_lanes(%(step_s)s, %(now)s, %(after)s::int + 1, p.last_lane) AS changed
  FROM (SELECT count(*) AS lanes, max(l.lane_id) AS last_lane
          FROM (SELECT l.lane_id FROM awa.lanes l WHERE l.lane_id > %(after)s::int
                 ORDER BY l.lane_id LIMIT %(lanes_max)s) l) p
