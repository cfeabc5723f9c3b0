-- Does nothing: this storage has no ring, and never locks a whole table.
CREATE OR REPLACE FUNCTION awa.begin_ring_read() RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
END $$;

-- Returns false: this storage truncates no jobs.
CREATE OR REPLACE FUNCTION awa.may_be_retired(p_job bigint) RETURNS boolean
LANGUAGE sql IMMUTABLE RETURN false;
