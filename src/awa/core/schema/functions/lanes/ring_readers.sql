-- Takes the lock that awa.close_tables takes first. Call it before a query of several ring tables.
-- The planner locks tables in an order of its own. A reader that held one of them while it waited
-- for the claims would make the prune time out. A role that may only read views goes without.
CREATE OR REPLACE FUNCTION awa.begin_ring_read() RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    IF has_table_privilege('awa.lane_claims'::regclass, 'SELECT') THEN
        LOCK TABLE awa.lane_claims IN ACCESS SHARE MODE;
    END IF;
END $$;

-- Returns whether a job may have a row in a retired slot, which can be truncated at any moment.
-- index: ready_entries (job_id)
CREATE OR REPLACE FUNCTION awa.may_be_retired(p_job bigint) RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    retired smallint[];
BEGIN
    IF NOT (has_table_privilege('awa.ring_slots'::regclass, 'SELECT')
            AND has_table_privilege('awa.ready_entries'::regclass, 'SELECT')) THEN
        RETURN true;
    END IF;
    retired := ARRAY(SELECT s.slot FROM awa.ring_slots s WHERE s.retired_txid IS NOT NULL);
    IF retired = '{}' THEN RETURN false; END IF;
    RETURN EXISTS (SELECT FROM awa.ready_entries r
                    WHERE r.job_id = p_job AND r.slot = ANY (retired));
END $$;
