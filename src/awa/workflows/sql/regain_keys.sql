-- A workflow's concurrency key covers its descendants. One that has ended has given up its key, so
-- after a retry or an undo, its descendants wait for their turn until it has the key again. They
-- wait in a window (windows.sql) with a place for each, and the chore `regain` checks the key.
--
-- A workflow that waits again queues for its key like any other job. One that stays failed can't
-- queue. It borrows a free permit, and keeps it like a cancelled one (outlast_handlers.sql).
--
-- A job that holds up another key doesn't wait, and neither do its descendants. The workflow that
-- has the missing key could be waiting for them.

-- Returns whether other jobs wait for a key that this job holds, or for which it is first in line.
-- index: the indexes of awa.has_parked and awa.key_holders
CREATE OR REPLACE FUNCTION awa.holds_up_key(p_job bigint, p_key text) RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    IF NOT awa.has_parked(p_key) THEN RETURN false; END IF;
    RETURN p_job IN (SELECT holder.job_id FROM awa.key_holders(p_key) holder);
END $$;

-- Returns the workflows, from this one upwards, that lack their key or have only borrowed it.
-- index: concurrency_admissions and stopping_handlers primary keys; those of awa.keyed_ancestors
-- bound: the ancestors, and the permits of their keys
CREATE OR REPLACE FUNCTION awa.ancestors_without_key(p_workflow bigint)
RETURNS TABLE (job_id bigint, state text, key text, permits int, is_kept boolean)
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
    ancestor record;
BEGIN
    FOR ancestor IN SELECT * FROM awa.keyed_ancestors(p_workflow) LOOP
        RETURN QUERY
        SELECT ancestor.job_id, ancestor.state, ancestor.key, ancestor.permits,
               EXISTS (SELECT FROM awa.awaited_handlers kept
                        WHERE kept.key_hash = awa.hash_of_key(ancestor.key)
                          AND kept.lane_seq = -ancestor.job_id OFFSET 0)
         WHERE ancestor.state IS NOT NULL AND NOT ancestor.has_turn
           AND NOT EXISTS (SELECT FROM awa.concurrency_admissions permit
                            WHERE permit.key = ancestor.key AND permit.job_id = ancestor.job_id
                           OFFSET 0);
        EXIT WHEN awa.holds_up_key(ancestor.job_id, ancestor.key);
    END LOOP;
END $$;

-- Returns whether a workflow and those above it have their keys. Otherwise the highest one that
-- lacks its key asks for it.
-- moves: scheduled -> available
-- index: deferred_jobs primary key; workflow_chores (workflow_id, step_id); the indexes of
--        awa.ancestors_without_key and awa.borrow_permit
CREATE OR REPLACE FUNCTION awa.regain_keys(p_workflow bigint) RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    workflow record;
BEGIN
    FOR workflow IN SELECT * FROM awa.ancestors_without_key(p_workflow) above
                     ORDER BY above.job_id LOOP
        IF workflow.is_kept THEN
            -- The lock keeps the leader from freeing the permit before it can see the children.
            PERFORM FROM awa.workflow_chores chore
              WHERE chore.workflow_id = workflow.job_id AND chore.action = 'release'
                FOR SHARE SKIP LOCKED;
            IF NOT FOUND THEN RETURN false; END IF;
        ELSIF workflow.state = 'failed' THEN
            IF NOT awa.borrow_permit(workflow.job_id, workflow.key, workflow.permits) THEN
                RETURN false;
            END IF;
        ELSE
            -- Only its children would wake it, and they wait for it.
            PERFORM awa.wake_workflows(ARRAY[waiting.job_id]) FROM awa.deferred_jobs waiting
              WHERE waiting.job_id = workflow.job_id AND (waiting.state = 'scheduled'
                AND waiting.metadata -> '_awa_awaits' ? 'steps'
                AND NOT awa.awaits_turn(waiting.parent_step, waiting.run_at)) IS TRUE;
            RETURN false;
        END IF;
    END LOOP;
    RETURN true;
END $$;

-- Lends a free permit of its key to a failed workflow, and returns whether there was one.
-- index: the indexes of awa.take_place and awa.first_in_line
-- bound: the permits of the key; as many calls in a transaction as awa.admit admits jobs
CREATE OR REPLACE FUNCTION awa.borrow_permit(p_workflow bigint, p_key text, p_permits int)
RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    permit smallint;
BEGIN
    IF awa.admissions_so_far() >= awa.admissions_max()
       OR (SELECT count(*) FROM awa.used_permits(p_key)) >= p_permits THEN
        RETURN false;
    END IF;
    IF NOT awa.take_place(p_key, p_workflow, p_permits) THEN RETURN false; END IF;
    PERFORM set_config('awa.admissions', (awa.admissions_so_far() + 1)::text, true);
    DELETE FROM awa.concurrency_admissions taken
     WHERE taken.key = p_key AND taken.job_id = p_workflow RETURNING taken.place INTO permit;
    -- After the lock, because a sequential workflow has no permit while it waits with its turn.
    IF awa.first_in_line(p_key) <> p_workflow THEN RETURN false; END IF;
    PERFORM awa.keep_for_children(ARRAY[p_workflow], ARRAY[p_key], ARRAY[permit]);
    RETURN true;
END $$;

-- Gives a window to the steps of children that are revived without their ancestors' keys.
-- index: workflow_steps and workflow_windows primary keys; the indexes of awa.regain_keys
-- bound: the given rows, and their ancestors
-- params: the changes of awa.revive_jobs
CREATE OR REPLACE FUNCTION awa.await_keys(p_changes awa.job_change[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    WITH steps AS MATERIALIZED (
        SELECT step.* FROM (SELECT change.parent_step, min(change.job_id) AS job_id
                              FROM unnest(p_changes) change
                             WHERE awa.is_revival(change.source, change.target)
                             GROUP BY change.parent_step) child
         CROSS JOIN LATERAL (SELECT step.id, step.workflow_id, step.child_count, step.children
                               FROM awa.workflow_steps step
                              WHERE step.id = child.parent_step OFFSET 0) step
         WHERE NOT EXISTS (SELECT FROM awa.window_of(child.job_id, child.parent_step) OFFSET 0)
    ), keyless AS MATERIALIZED (
        SELECT parent.workflow_id
          FROM (SELECT DISTINCT steps.workflow_id FROM steps ORDER BY 1 OFFSET 0) parent
         WHERE NOT awa.regain_keys(parent.workflow_id)
    )
    INSERT INTO awa.workflow_windows (workflow_id, step_id, places, children)
    SELECT steps.workflow_id, steps.id, steps.child_count, steps.children FROM steps
     WHERE (steps.workflow_id IN (SELECT keyless.workflow_id FROM keyless)) IS TRUE
     ORDER BY steps.workflow_id, steps.id
    ON CONFLICT DO NOTHING;
END $$;

-- Returns those of a window's next children that may start as far as keys are concerned. For the
-- others, it adds the chore `regain`, unless one exists that the leader isn't about to end.
-- index: deferred_jobs primary key; workflow_chores (workflow_id, step_id); the indexes of
--        awa.regain_keys and awa.holds_up_key
-- bound: the given rows
CREATE OR REPLACE FUNCTION awa.covered_children(p_workflow bigint, p_ids bigint[]) RETURNS bigint[]
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    IF awa.regain_keys(p_workflow) THEN RETURN p_ids; END IF;
    INSERT INTO awa.workflow_chores (workflow_id, action)
    SELECT p_workflow, 'regain'
     WHERE NOT EXISTS (SELECT FROM awa.workflow_chores chore
                        WHERE chore.workflow_id = p_workflow AND chore.action = 'regain'
                          FOR SHARE SKIP LOCKED);
    RETURN ARRAY(SELECT child.job_id FROM awa.deferred_jobs child
                  WHERE child.job_id = ANY (p_ids)
                    AND CASE WHEN child.metadata ? '_awa_sequential'
                             THEN awa.holds_up_key(child.job_id, child.concurrency_key) END);
END $$;

-- Has the windows of these locked `regain` chores filled. Ends the chores whose workflows have
-- their keys or no longer need them, and returns how many. The others are checked again later.
-- index: workflow_chores primary key; the indexes of awa.regain_keys and awa.has_open_children
-- bound: the given rows, and their ancestors
-- The pause can be long, because a workflow that gets its key fills its windows when it waits.
CREATE OR REPLACE FUNCTION awa.check_regained_keys(p_chores bigint[]) RETURNS int
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    ended constant bigint[] := ARRAY(
        SELECT chore.id FROM awa.workflow_chores chore
         WHERE chore.id = ANY (p_chores)
           AND CASE WHEN awa.has_open_children(chore.workflow_id)
                    THEN awa.regain_keys(chore.workflow_id) ELSE true END);
BEGIN
    INSERT INTO awa.workflow_inbox (workflow_id)
    SELECT chore.workflow_id FROM awa.workflow_chores chore WHERE chore.id = ANY (p_chores);
    DELETE FROM awa.workflow_chores chore WHERE chore.id = ANY (ended);
    UPDATE awa.workflow_chores chore
       SET due_at = clock_timestamp()
                    + least(interval '0.5 s' + (now() - chore.added_at) / 4, '30 s')
     WHERE chore.id = ANY (p_chores);
    RETURN cardinality(ended);
END $$;
