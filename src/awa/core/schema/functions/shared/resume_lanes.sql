-- A job that a shutdown has stopped halfway has the metadata key _awa_resumes, until its next
-- attempt ends. The worker decides both of its fields (apps/worker/attempts/interruptions.py):
--   goes_first  The job waits in a *resume lane*, a copy of its lane that claims take first.
--   continues   The job goes on from a checkpoint, so it doesn't expire.
-- Release 1.1.0 stores the value true instead, which means both.
--
-- A second lane would make every later claim of the queue slower, and lanes are never deleted. So a
-- claim closes a resume lane that it finds empty, and the next ones don't read it. The lock on the
-- lane's row keeps a claim from closing it while a job is entering.

CREATE OR REPLACE FUNCTION awa.goes_first(p_metadata jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE
    RETURN (p_metadata ? '_awa_resumes') IS TRUE
       AND p_metadata #> '{_awa_resumes,goes_first}' IS DISTINCT FROM 'false';

CREATE OR REPLACE FUNCTION awa.goes_last(p_metadata jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE
    RETURN (p_metadata #> '{_awa_resumes,goes_first}' = 'false') IS TRUE;

CREATE OR REPLACE FUNCTION awa.continues_after_shutdown(p_metadata jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE
    RETURN (p_metadata ? '_awa_resumes') IS TRUE
       AND p_metadata #> '{_awa_resumes,continues}' IS DISTINCT FROM 'false';

-- Returns a job's metadata after an attempt that wasn't handed back. A worker that doesn't know the
-- kind hasn't resumed the job.
CREATE OR REPLACE FUNCTION awa.after_resuming(p_metadata jsonb, p_error jsonb) RETURNS jsonb
LANGUAGE sql IMMUTABLE
    RETURN CASE WHEN p_error ->> 'kind' = 'UnknownJobKind' THEN p_metadata
                ELSE p_metadata - '_awa_resumes' END;

-- Returns the resume lane, which stays open at least until this transaction ends.
-- index: lanes unique (queue, priority, enqueue_shard, copy)
-- It waits for other callers, so never call it in a claim or in the application's transaction, and
-- open several lanes in the order of their keys.
CREATE OR REPLACE FUNCTION awa.open_resume_lane(p_queue text, p_priority int, p_shard int)
RETURNS int
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    lane int;
BEGIN
    -- An insert alone would use up a lane ID at each call.
    UPDATE awa.lanes l SET is_closed = false
     WHERE (l.queue, l.priority, l.enqueue_shard, l.copy)
           = (p_queue, p_priority, p_shard, awa.resume_copy())
    RETURNING l.lane_id INTO lane;
    IF NOT FOUND THEN
        PERFORM awa.lane_for(p_queue, p_priority, p_shard);  -- or producers would find this lane
        INSERT INTO awa.lanes AS l (queue, priority, enqueue_shard, copy, effective_priority)
        VALUES (p_queue, p_priority, p_shard, awa.resume_copy(), p_priority)
        ON CONFLICT (queue, priority, enqueue_shard, copy) DO UPDATE SET is_closed = false
        RETURNING l.lane_id INTO lane;
    END IF;
    RETURN lane;
END $$;

-- Closes those of the given lanes that are resume lanes without a waiting job.
-- index: lanes primary key; the indexes of awa.waiting_positions
-- bound: one row of each resume lane
CREATE OR REPLACE FUNCTION awa.close_empty_resume_lanes(p_lanes awa.lanes[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    lane awa.lanes;
BEGIN
    FOREACH lane IN ARRAY p_lanes LOOP
        CONTINUE WHEN lane.copy <> awa.resume_copy();
        -- The lock is a write, so look first.
        CONTINUE WHEN (awa.waiting_positions(lane.lane_id, 0, 1)).walked > 0;
        PERFORM awa.pause_point('close_lane.before_lock');
        PERFORM FROM awa.lanes l WHERE l.lane_id = lane.lane_id FOR NO KEY UPDATE SKIP LOCKED;
        CONTINUE WHEN NOT FOUND;
        -- A job may have entered just before the lock.
        IF (awa.waiting_positions(lane.lane_id, 0, 1)).walked = 0 THEN
            UPDATE awa.lanes l SET is_closed = true WHERE l.lane_id = lane.lane_id;
        END IF;
    END LOOP;
END $$;
