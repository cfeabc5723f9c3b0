-- What happens to the records of workflows when jobs are deleted or erased. A deleted child leaves
-- its failure with its workflow. The leader deletes a journal in chunks, but an erasure deletes it
-- at once.

-- Records a permanent failure for each child that is deleted without having completed.
-- index: the primary keys of workflow_steps and workflow_places
-- bound: the given rows
-- params: arrays of equal length: job, its parent_step, its state, its last error
CREATE OR REPLACE FUNCTION awa.forget_children(
    p_ids bigint[], p_steps bigint[], p_states text[], p_errors jsonb[]) RETURNS void
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
BEGIN
    WITH kept AS (
        INSERT INTO awa.workflow_values AS stored (workflow_id, step_id, job_id, error)
        SELECT entry.workflow_id, child.step, child.id,
               jsonb_build_object('state', child.state, 'kind', child.error ->> 'kind',
                                  'error', left(child.error ->> 'error', 1000))
          FROM unnest(p_ids, p_steps, p_states, p_errors) child(id, step, state, error)
         CROSS JOIN LATERAL (
               SELECT entry.workflow_id FROM awa.workflow_steps entry WHERE entry.id = child.step
               OFFSET 0) entry
         WHERE child.state <> 'completed'
        RETURNING stored.workflow_id, stored.step_id
    )
    INSERT INTO awa.workflow_inbox (workflow_id, step_id, delta)
    SELECT kept.workflow_id, kept.step_id, -count(*) FROM kept
     GROUP BY kept.workflow_id, kept.step_id;
    DELETE FROM awa.workflow_places place WHERE place.job_id = ANY (p_ids);
END $$;

-- Asks the leader to delete the journals of jobs that are being deleted. awa.find_orphans handles
-- the signals of jobs without a journal.
-- index: the indexes of awa.with_journal
CREATE OR REPLACE FUNCTION awa.forget_workflows(p_ids bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    workflows constant bigint[] := awa.with_journal(p_ids);
BEGIN
    IF workflows = '{}' THEN RETURN; END IF;
    INSERT INTO awa.workflow_chores (workflow_id, action) SELECT unnest(workflows), 'delete';
    -- Without their window, children would wait for ever.
    INSERT INTO awa.workflow_chores (workflow_id, step_id, action, children)
    SELECT gather.workflow_id, gather.step_id, 'cancel', gather.children
      FROM awa.workflow_windows gather WHERE gather.workflow_id = ANY (workflows);
END $$;

-- Updates the workflow records of ended jobs that are being deleted, both workflows and children.
-- params: as awa.forget_children, with nulls for other jobs
CREATE OR REPLACE FUNCTION awa.forget_deleted(
    p_ids bigint[], p_steps bigint[], p_states text[], p_errors jsonb[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    IF 0 < ANY (p_steps) THEN
        PERFORM awa.forget_children(p_ids, p_steps, p_states, p_errors);
    END IF;
    PERFORM awa.forget_workflows(p_ids);
END $$;

-- Deletes what is stored for workflows. Returns the number of rows.
-- index: each table's index on workflow_id
-- bound: p_limit rows of each table (null: all)
CREATE OR REPLACE FUNCTION awa.delete_journals(p_workflows bigint[], p_limit int) RETURNS int
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
    name text;
    deleted int;
    total int := 0;
BEGIN
    FOREACH name IN ARRAY '{workflow_steps,workflow_values,workflow_signals,workflow_signal_keys,'
                          'workflow_signal_gates,workflow_inbox,cancelled_children,'
                          'revived_children,workflow_windows,workflow_places}'::text[] LOOP
        EXECUTE format('DELETE FROM awa.%1$I WHERE ctid = ANY (ARRAY(SELECT ctid FROM awa.%1$I '
                       'WHERE workflow_id = ANY ($1) LIMIT $2))', name) USING p_workflows, p_limit;
        GET DIAGNOSTICS deleted = ROW_COUNT;
        total := total + deleted;
    END LOOP;
    RETURN total;
END $$;

-- Deletes a part of the journals of these locked chores. Returns the number of rows.
-- index: both of workflow_chores; the indexes of awa.delete_journals
-- bound: p_limit rows of each table
-- It waits until the children are cancelled or have ended, so that none adds its result later,
-- and until the jobs of awa.on_cancel are enqueued.
CREATE OR REPLACE FUNCTION awa.finish_deletions(p_chores bigint[], p_limit int) RETURNS int
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    ready record;
    deleted int;
BEGIN
    SELECT array_agg(chore.id) AS chores, array_agg(chore.workflow_id) AS workflows INTO ready
      FROM awa.workflow_chores chore
     WHERE chore.id = ANY (p_chores)
       AND NOT EXISTS (SELECT FROM awa.workflow_chores blocker
                        WHERE blocker.workflow_id = chore.workflow_id
                          AND (blocker.action = 'cancel' OR blocker.action = 'compensate')
                       OFFSET 0);
    UPDATE awa.workflow_chores chore SET due_at = clock_timestamp() + interval '1 s'
     WHERE chore.id = ANY (ARRAY(SELECT unnest(p_chores) EXCEPT SELECT unnest(ready.chores)));
    deleted := awa.delete_journals(ready.workflows, p_limit);
    IF deleted < p_limit THEN
        DELETE FROM awa.workflow_chores chore WHERE chore.id = ANY (ready.chores);
    ELSE  -- the other chores have their turn first
        UPDATE awa.workflow_chores chore SET due_at = clock_timestamp()
         WHERE chore.id = ANY (ready.chores);
    END IF;
    RETURN deleted;
END $$;

-- Asks the leader to delete the records of jobs that no longer exist: signals sent to a job that
-- wasn't a workflow, and journals of jobs that were deleted without them. Returns the last id
-- that it has examined, or 0 at the end.
-- index: each table's index on workflow_id; the indexes of awa.gone_jobs
-- bound: p_limit ids after p_after
CREATE OR REPLACE FUNCTION awa.find_orphans(p_after bigint, p_limit int) RETURNS bigint
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
    ids constant bigint[] := ARRAY(
        -- Jump from one workflow to the next, with one probe of each index.
        WITH RECURSIVE walk(id) AS (
            SELECT p_after
            UNION ALL
            SELECT least(
                (SELECT min(step.workflow_id) FROM awa.workflow_steps step
                  WHERE step.workflow_id > walk.id),
                (SELECT min(signal.workflow_id) FROM awa.workflow_signals signal
                  WHERE signal.workflow_id > walk.id),
                (SELECT min(stored.workflow_id) FROM awa.workflow_values stored
                  WHERE stored.workflow_id > walk.id),
                (SELECT min(inbox.workflow_id) FROM awa.workflow_inbox inbox
                  WHERE inbox.workflow_id > walk.id))
              FROM walk WHERE walk.id IS NOT NULL
        )
        SELECT walk.id FROM walk WHERE walk.id > p_after LIMIT p_limit);
BEGIN
    IF ids = '{}' THEN RETURN 0; END IF;
    INSERT INTO awa.workflow_chores (workflow_id, action)
    SELECT orphan.id, 'delete' FROM unnest(awa.gone_jobs(ids)) orphan(id)
     WHERE NOT EXISTS (SELECT FROM awa.workflow_chores chore
                        WHERE chore.workflow_id = orphan.id AND chore.action = 'delete' OFFSET 0);
    -- The subscript gives null if the page isn't full.
    RETURN coalesce(ids[p_limit], 0);
END $$;

-- Erases the journals of these jobs, and the results and errors that their own workflows keep.
-- index: workflow_values (job_id); the indexes of awa.delete_journals
-- bound: the journals of the given jobs
-- A result without a value stops the replay that needs it.
CREATE OR REPLACE FUNCTION awa.erase_journals(p_ids bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
    no_error constant jsonb := '{"kind": "Erased", "error": "(erased)"}';
    workflows constant bigint[] := awa.with_journal(p_ids) || ARRAY(
        SELECT DISTINCT signal.workflow_id FROM awa.workflow_signals signal
         WHERE signal.workflow_id = ANY (p_ids));
    failed_steps bigint[];
BEGIN
    IF workflows <> '{}' THEN
        PERFORM awa.abandon_children(workflows);
        PERFORM awa.forget_workflows(workflows);  -- again, after children that are ending now
        PERFORM awa.delete_journals(workflows, NULL);
    END IF;
    -- One probe of the index shows whether the table is empty.
    IF (SELECT min(stored.job_id) FROM awa.workflow_values stored) IS NULL THEN RETURN; END IF;
    WITH erased AS (
        UPDATE awa.workflow_values stored
           SET value = NULL, notes = NULL, bytes = 0, error = stored.error || no_error
         WHERE stored.job_id = ANY (p_ids) RETURNING stored.step_id, stored.error
    )
    SELECT array_agg(DISTINCT erased.step_id) INTO failed_steps FROM erased
     WHERE erased.error IS NOT NULL;
    -- The entry for a handled failure has its own copy of the errors.
    UPDATE awa.workflow_steps handled
       SET value = (
           SELECT json_agg(CASE WHEN (failure ->> 'job_id')::bigint IN (SELECT unnest(p_ids))
                                THEN failure || no_error ELSE failure END)
             FROM jsonb_array_elements(handled.value::jsonb) failure)
      FROM awa.workflow_steps step
     WHERE step.id = ANY (failed_steps) AND handled.workflow_id = step.workflow_id
       AND handled.key = step.key || '!';
END $$;
