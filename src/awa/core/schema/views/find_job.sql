-- Returns one job by its id, and keeps no lock: see docs/internals/storage.md#partition-locks.
-- index: ready_entries (job_id), primary keys
-- A function keeps its plan for the session. Planning the view takes ten times as long as reading
-- one job, and behind a pooler statements aren't prepared.
CREATE OR REPLACE FUNCTION awa.find_job(p_id bigint) RETURNS SETOF awa.jobs
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_hashjoin = off
SET enable_mergejoin = off AS $$
BEGIN
    PERFORM awa.begin_ring_read();
    -- A row only points to its large values, which the caller reads after the locks are gone. The
    -- caller's snapshot protects them unless their slot is already retired. An array copies them.
    IF awa.may_be_retired(p_id) THEN
        RETURN QUERY SELECT * FROM unnest(ARRAY(SELECT j FROM awa.job_places j WHERE j.id = p_id));
    ELSE
        RETURN QUERY SELECT * FROM awa.job_places j WHERE j.id = p_id;
    END IF;
    RAISE EXCEPTION 'release the locks' USING ERRCODE = 'AW003';
EXCEPTION WHEN SQLSTATE 'AW003' THEN
    RETURN;
END $$;
