-- How awa.gather(calls, limit=N) keeps at most N children under way, without replaying its workflow.
--
-- All children are inserted at once, so that searches, operations and erasures find them. Together
-- they form a window with N places. A child keeps its place until it ends, also between attempts.
--
-- A child without a place is scheduled, and waits for its turn (see awa.awaits_turn). Each event in
-- a workflow's inbox makes awa.fill_windows give the free places to the first such children. Other
-- features only see a child's own due time, and awa.keep_to_windows applies the window to their
-- changes.

-- Returns the metadata of a child that gets its turn now. Its relative `expires` counts from `at`,
-- and the first turn of a sequential child decides its `position` in the line.
CREATE OR REPLACE FUNCTION awa.with_turn(p_id bigint, p_attempt int, p_metadata jsonb) RETURNS jsonb
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    IF (p_metadata ?| '{_awa_expires,_awa_sequential}') IS NOT TRUE THEN RETURN p_metadata; END IF;
    RETURN p_metadata || jsonb_build_object('_awa_turn', jsonb_build_object(
        'at', clock_timestamp(),
        'position', CASE WHEN p_attempt > 0 OR p_metadata ? '_awa_turn'
                         THEN awa.line_position(p_id, p_metadata)
                         ELSE nextval('awa.job_positions') END));
END $$;

-- Returns the window of a job, or no row. It is inlined.
-- index: the primary keys of workflow_steps and workflow_windows
-- bound: the windows of the job's workflow
CREATE OR REPLACE FUNCTION awa.window_of(p_id bigint, p_parent_step bigint)
RETURNS TABLE (workflow_id bigint, step_id bigint, places int)
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT gather.workflow_id, gather.step_id, gather.places FROM awa.workflow_windows gather
     WHERE gather.workflow_id = (SELECT step.workflow_id FROM awa.workflow_steps step
                                  WHERE step.id = p_parent_step)
       AND gather.children @> p_id;
END;

-- Creates the windows of entries that have just been recorded, and starts their first children.
-- index: workflow_steps primary key; the indexes of awa.fill_windows
-- params: the id of each entry (0: it wasn't added), and the entries of awa.record_steps
CREATE OR REPLACE FUNCTION awa.open_windows(p_step_ids bigint[], p_entries jsonb) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    workflows bigint[];
BEGIN
    WITH opened AS (
        INSERT INTO awa.workflow_windows AS gather (workflow_id, step_id, places, children)
        SELECT step.workflow_id, min(step.id), entry.places, range_agg(id_range)
          FROM ROWS FROM (unnest(p_step_ids),
                          jsonb_to_recordset(p_entries) AS (window_key text, places int)) entry(id)
         CROSS JOIN LATERAL (SELECT step.workflow_id, step.id, step.children
                               FROM awa.workflow_steps step WHERE step.id = entry.id OFFSET 0) step
         CROSS JOIN unnest(step.children) id_range
         WHERE entry.window_key IS NOT NULL
         GROUP BY step.workflow_id, entry.window_key, entry.places
        RETURNING gather.workflow_id
    )
    SELECT array_agg(opened.workflow_id) INTO workflows FROM opened;
    PERFORM awa.fill_windows(workflows);
END $$;

-- Gives the free places of these workflows' windows to waiting children. It waits for no lock, but
-- asks the leader to try again.
-- moves: scheduled -> available
-- index: workflow_windows primary key; the indexes of awa.fill_window
-- bound: the windows of the workflows whose children haven't all completed
CREATE OR REPLACE FUNCTION awa.fill_windows(p_workflows bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    gather awa.workflow_windows;
    is_filled boolean;
BEGIN
    FOR gather IN SELECT * FROM awa.workflow_windows listed
                   WHERE listed.workflow_id = ANY (p_workflows) LOOP
        PERFORM FROM awa.workflow_windows locked
          WHERE locked.workflow_id = gather.workflow_id AND locked.step_id = gather.step_id
            FOR UPDATE SKIP LOCKED;
        is_filled := CASE WHEN FOUND THEN awa.fill_window(gather) ELSE false END;
        IF NOT is_filled THEN
            INSERT INTO awa.workflow_inbox (workflow_id) VALUES (gather.workflow_id);
        END IF;
    END LOOP;
END $$;

-- Gives the free places of a locked window to its first waiting children, and deletes the window
-- when all have completed. Returns false if it has skipped a locked child.
-- moves: scheduled -> available
-- index: deferred_jobs primary key; workflow_places and workflow_chores (workflow_id, step_id); the
--        indexes of awa.free_places, awa.covered_children, awa.admit_children and
--        awa.open_steps
-- bound: the places of the window; admits at most 1,000 children
CREATE OR REPLACE FUNCTION awa.fill_window(p_window awa.workflow_windows) RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    admitted_max constant int := 1000;
    free int;
    next_ids bigint[];
BEGIN
    PERFORM awa.pause_point('window.after_lock');
    -- The children of a cancelled workflow, and the losers of a race, are about to be cancelled.
    IF EXISTS (SELECT FROM awa.workflow_chores chore
                WHERE chore.workflow_id = p_window.workflow_id
                  AND chore.action IN ('cancel', 'abandon')
                  AND chore.children && p_window.children) THEN
        RETURN true;
    END IF;
    free := awa.free_places(p_window);
    IF free <= 0 THEN RETURN true; END IF;
    next_ids := ARRAY(
        SELECT waiting.job_id FROM unnest(p_window.children) id_range CROSS JOIN LATERAL (
               SELECT child.job_id FROM awa.deferred_jobs child
                WHERE child.job_id >= lower(id_range) AND child.job_id < upper(id_range)
                  AND awa.awaits_turn(child.parent_step, child.run_at)
                ORDER BY child.job_id LIMIT least(free, admitted_max)) waiting
         LIMIT least(free, admitted_max));
    IF next_ids <> '{}' THEN
        next_ids := awa.covered_children(p_window.workflow_id, next_ids);
        IF next_ids = '{}' THEN RETURN true; END IF;
        RETURN awa.admit_children(p_window, next_ids) = cardinality(next_ids)
           AND cardinality(next_ids) < admitted_max;
    END IF;
    -- A failed child can be retried, and then needs the window again.
    IF free = p_window.places AND NOT EXISTS (
        SELECT FROM awa.open_steps(ARRAY[p_window.workflow_id]) step
         WHERE step.children && p_window.children) THEN
        DELETE FROM awa.workflow_windows gather
         WHERE gather.workflow_id = p_window.workflow_id AND gather.step_id = p_window.step_id;
    END IF;
    RETURN true;
END $$;

-- Takes their places from the children that have failed, were cancelled or wait again, and returns
-- how many places are free. A child that completes or is deleted gives up its place itself.
-- index: both of workflow_places; the primary keys of finished_jobs and deferred_jobs;
--        workflow_chores (workflow_id, step_id)
-- bound: the places of the window
-- A cancelled child keeps its place for as long as its handler runs.
CREATE OR REPLACE FUNCTION awa.free_places(p_window awa.workflow_windows) RETURNS int
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    taken record;
BEGIN
    SELECT count(*) FILTER (WHERE NOT place.is_left) AS places,
           array_agg(place.job_id) FILTER (WHERE place.is_left) AS left_ids INTO taken
      FROM (SELECT place.job_id,
                   (EXISTS (SELECT FROM awa.finished_jobs child
                             WHERE child.job_id = place.job_id OFFSET 0)
                    OR EXISTS (SELECT FROM awa.deferred_jobs child
                                WHERE child.job_id = place.job_id
                                  AND awa.awaits_turn(child.parent_step, child.run_at) OFFSET 0))
                   AND NOT EXISTS (SELECT FROM awa.workflow_chores chore
                                    WHERE chore.workflow_id = place.job_id
                                      AND chore.action = 'outlast' OFFSET 0) AS is_left
              FROM awa.workflow_places place
             WHERE place.workflow_id = p_window.workflow_id AND place.step_id = p_window.step_id
            OFFSET 0) place;
    IF taken.left_ids IS NOT NULL THEN
        DELETE FROM awa.workflow_places place WHERE place.ctid = ANY (ARRAY(
            SELECT locked.ctid FROM awa.workflow_places locked
             WHERE locked.job_id = ANY (taken.left_ids) FOR UPDATE SKIP LOCKED));
    END IF;
    RETURN p_window.places - taken.places;
END $$;

-- Gives waiting children a place in their locked window. They are due from now on, or at their own
-- later time. Returns how many weren't locked.
-- moves: scheduled -> available | scheduled
-- index: deferred_jobs primary key; the indexes of awa.make_ready and awa.hasten_chores
-- bound: the given rows
CREATE OR REPLACE FUNCTION awa.admit_children(p_window awa.workflow_windows, p_ids bigint[])
RETURNS int
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    own_txid constant xid8 := pg_current_xact_id();
    now_ constant timestamptz := clock_timestamp();
    admitted record;
BEGIN
    WITH locked AS MATERIALIZED (
        SELECT child.job_id, child.queue,
               awa.due_time(child.parent_step, child.run_at) <= now_ AS is_due,
               child.concurrency_key IS NOT NULL OR child.metadata ? '_awa_expires' AS has_options,
               child.metadata ? '_awa_awaits' AS has_journal
          FROM awa.deferred_jobs child
         WHERE child.job_id = ANY (p_ids) AND awa.awaits_turn(child.parent_step, child.run_at)
           FOR UPDATE SKIP LOCKED
    ), placed AS (
        INSERT INTO awa.workflow_places (job_id, workflow_id, step_id)
        SELECT locked.job_id, p_window.workflow_id, p_window.step_id FROM locked
        ON CONFLICT DO NOTHING
    )
    SELECT count(*) AS jobs, array_agg(locked.job_id) FILTER (WHERE locked.is_due) AS due,
           array_agg(DISTINCT locked.queue) FILTER (WHERE locked.is_due) AS queues,
           array_agg(locked.job_id) FILTER (WHERE NOT locked.is_due OR locked.has_options)
               AS changing,
           array_agg(locked.job_id) FILTER (WHERE locked.has_journal) AS workflows
      INTO admitted FROM locked;
    -- The others get their time as they enter their lanes. Assigning the state fires the trigger
    -- report_waiting for a restored workflow.
    IF admitted.changing IS NOT NULL THEN
        WITH turns AS MATERIALIZED (  -- drawn in the order of the calls
            SELECT child.job_id,
                   awa.with_turn(child.job_id, child.attempt, child.metadata) AS metadata
              FROM awa.deferred_jobs child WHERE child.job_id = ANY (admitted.changing)
             ORDER BY child.job_id
        )
        UPDATE awa.deferred_jobs child
           SET run_at = greatest(awa.due_time(child.parent_step, child.run_at), now_),
               metadata = turns.metadata, state = child.state
          FROM turns WHERE child.job_id = turns.job_id AND child.job_id = ANY (admitted.changing);
    END IF;
    IF admitted.due IS NOT NULL THEN
        PERFORM awa.make_ready(own_txid, admitted.due);
        PERFORM awa.announce_jobs(queue_name) FROM unnest(admitted.queues) queue_name;
    END IF;
    IF admitted.workflows IS NOT NULL THEN PERFORM awa.hasten_chores(admitted.workflows); END IF;
    RETURN admitted.jobs;
END $$;

-- Makes the chores due that awa.resume_workflows has postponed until these workflows have a place.
-- index: workflow_chores (workflow_id, step_id)
CREATE OR REPLACE FUNCTION awa.hasten_chores(p_workflows bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    UPDATE awa.workflow_chores chore SET due_at = clock_timestamp()
     WHERE chore.workflow_id = ANY (p_workflows) AND awa.is_behind_window(chore.due_at);
END $$;

-- Returns the changes of locked jobs, in which the children of windows wait for their turn if they
-- had ended, or were waiting for it already.
-- index: the indexes of awa.window_of and awa.hasten_chores; both of workflow_places; deferred_jobs
--        primary key
-- bound: the given rows, times the places for sequential jobs
-- Three kinds of children take a place at once, even beyond the limit: one that an operator runs
-- now, one that waits for a callback, and one behind which children with a place wait in strict
-- order, because each would otherwise wait for the other.
CREATE OR REPLACE FUNCTION awa.keep_to_windows(p_changes awa.job_change[]) RETURNS awa.job_change[]
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    workflows constant bigint[] := ARRAY(
        SELECT DISTINCT gather.workflow_id
          FROM unnest(p_changes) change, awa.window_of(change.job_id, change.parent_step) gather);
    children record;
BEGIN
    IF workflows = '{}' THEN RETURN p_changes; END IF;
    PERFORM FROM awa.workflow_windows gather WHERE gather.workflow_id = ANY (workflows)
      ORDER BY gather.workflow_id, gather.step_id FOR UPDATE;
    INSERT INTO awa.workflow_inbox (workflow_id) SELECT unnest(workflows);
    WITH placeless AS MATERIALIZED (
        SELECT change.job_id, change.attempt, gather.workflow_id, gather.step_id,
               coalesce(change.metadata, job.metadata) AS metadata,
               CASE WHEN change.source = 'deferred' THEN NOT change.is_retry
                    WHEN change.state = 'waiting_external' THEN false
                    WHEN change.concurrency_key IS NULL
                         OR change.attempt = 0 AND NOT job.metadata ? '_awa_turn' THEN true
                    ELSE NOT EXISTS (
                         SELECT FROM awa.workflow_places place CROSS JOIN LATERAL (
                                SELECT FROM awa.deferred_jobs other
                                 WHERE other.job_id = place.job_id
                                   AND other.concurrency_key = change.concurrency_key
                                   AND awa.is_sequential(other.concurrency_key, other.metadata)
                                OFFSET 0) other
                          WHERE place.workflow_id = gather.workflow_id
                            AND place.step_id = gather.step_id) END AS waits
          FROM unnest(p_changes) change
         CROSS JOIN awa.window_of(change.job_id, change.parent_step) gather
         CROSS JOIN LATERAL (
               SELECT ended.metadata FROM awa.finished_jobs ended WHERE ended.job_id = change.job_id
               UNION ALL
               SELECT deferred.metadata FROM awa.deferred_jobs deferred
                WHERE deferred.job_id = change.job_id
                  AND awa.awaits_turn(deferred.parent_step, deferred.run_at) OFFSET 0) job
         WHERE change.target <> 'finished'
    ), placed AS (
        INSERT INTO awa.workflow_places (job_id, workflow_id, step_id)
        SELECT child.job_id, child.workflow_id, child.step_id FROM placeless child
         WHERE NOT child.waits ON CONFLICT DO NOTHING
    )
    SELECT array_agg(child.job_id) FILTER (WHERE child.waits) AS waiting,
           array_agg(child.job_id) FILTER (WHERE NOT child.waits) AS admitted,
           jsonb_object_agg(child.job_id, jsonb_build_object(
               'metadata', awa.with_turn(child.job_id, child.attempt, child.metadata)))
               FILTER (WHERE NOT child.waits) AS turns
      INTO children FROM placeless child;
    PERFORM awa.hasten_chores(children.admitted);
    RETURN ARRAY(
        SELECT jsonb_populate_record(change, CASE
                   WHEN change.job_id IN (SELECT unnest(children.waiting)) THEN jsonb_build_object(
                       'target', 'deferred', 'state', 'scheduled', 'unknown_until', NULL,
                       'run_at', awa.behind_window(due_at),
                       'before', change.before || jsonb_build_object(
                           'instead_of_run_at', due_at, 'awaits_turn', true))
                   ELSE coalesce(children.turns -> change.job_id::text, '{}') END)
          FROM unnest(p_changes) change, greatest(change.run_at, now()) due_at);
END $$;
