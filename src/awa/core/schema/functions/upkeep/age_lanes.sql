-- Raises the effective priority of lanes whose oldest job has waited long, and resets the others.
-- Returns how many lanes changed.
-- index: lanes primary key, lane_claims (lane_id, claim_no), ready_entries (lane_id, lane_seq)
-- bound: one look-up per used lane
-- params: waiting time in seconds that raises a lane by one priority (null or 0: none), the time
--         (null: now), the first and the last lane
-- The time counts from when a job entered its current lane (ready_at), so that a demoted job isn't
-- raised again at once. Each lane is updated by its key: a join, planned while there were few
-- lanes, would take quadratic time.
CREATE OR REPLACE FUNCTION awa.age_lanes(
    p_step_s float8, p_now timestamptz DEFAULT NULL, p_first_lane int DEFAULT 0,
    p_last_lane int DEFAULT 2147483647) RETURNS int
LANGUAGE plpgsql VOLATILE SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
    used constant int[] := ARRAY(SELECT awa.used_lanes(ARRAY(
        SELECT l.lane_id FROM awa.lanes l WHERE l.lane_id BETWEEN p_first_lane AND p_last_lane)));
    changed int := 0;
    aged record;
BEGIN
    FOR aged IN
        SELECT h.lane_id, h.effective_priority AS before,
               CASE WHEN coalesce(p_step_s, 0) <= 0 OR h.priority = 1 THEN h.priority
                    -- greatest ignores the null of an empty lane
                    ELSE greatest(1, h.priority - greatest(0, floor(extract(epoch FROM
                         coalesce(p_now, clock_timestamp())
                         - awa.oldest_waiting(h.lane_id, h.cursor, h.owed)) / p_step_s)))
               END::smallint AS effective
          FROM awa.lane_heads h WHERE h.lane_id BETWEEN p_first_lane AND p_last_lane
           AND (h.lane_id = ANY (used) OR h.effective_priority <> h.priority)
    LOOP
        CONTINUE WHEN aged.effective = aged.before;
        UPDATE awa.lanes l SET effective_priority = aged.effective WHERE l.lane_id = aged.lane_id;
        changed := changed + 1;
    END LOOP;
    RETURN changed;
END $$;
