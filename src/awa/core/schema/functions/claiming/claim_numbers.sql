-- Returns p_next, or a higher number if the claiming worker has had that claim number in this lane.
--
-- After a failover that loses commits, the database hands out the same claim numbers and positions
-- again. A worker that still runs a forgotten attempt could then end a new job with its result. So
-- the worker puts its latest number of each lane into the setting awa.used_claim_numbers, as a JSON
-- object. Runtime, lane, claim number and position then identify one attempt in every history.
CREATE OR REPLACE FUNCTION awa.unused_claim_no(p_lane int, p_next bigint) RETURNS bigint
LANGUAGE sql STABLE
    RETURN greatest(p_next, 1 + (nullif(current_setting('awa.used_claim_numbers', true), '')::jsonb
                                 -> p_lane::text)::bigint);
