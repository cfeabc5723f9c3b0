-- Cleans up after cancelled workflows and decided races. awa.on_cancel records a job in the
-- journal, which the leader enqueues after a cancellation. A second entry, whose key ends in `!`,
-- keeps it from being enqueued twice.

-- Returns the given workflows whose awa.on_cancel jobs have been enqueued.
-- index: workflow_steps (workflow_id, key)
-- bound: the entries of these workflows
CREATE OR REPLACE FUNCTION awa.compensated(p_workflows bigint[]) RETURNS bigint[]
LANGUAGE sql STABLE
    RETURN ARRAY(SELECT DISTINCT step.workflow_id FROM awa.workflow_steps step
                  WHERE step.workflow_id = ANY (p_workflows)
                    AND step.type = 'handled' AND step.function = 'awa.on_cancel');

-- Enqueues the jobs of awa.on_cancel for these locked chores, unless the workflow has been revived.
-- Returns how many workflows it has dealt with.
-- moves: nothing -> available | scheduled
-- index: the primary keys of workflow_chores and finished_jobs; the indexes of awa.cancel_jobs_of
-- bound: the entries of the workflows
-- The lock on a workflow delays its retry or undo, which then sees the new entries.
CREATE OR REPLACE FUNCTION awa.compensate_workflows(p_chores bigint[]) RETURNS int
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    workflows constant bigint[] := ARRAY(
        SELECT DISTINCT chore.workflow_id FROM awa.workflow_chores chore
         WHERE chore.id = ANY (p_chores));
    ended bigint[];
    busy bigint[];
    due record;
BEGIN
    ended := ARRAY(SELECT finished.job_id FROM awa.finished_jobs finished
                    WHERE finished.job_id = ANY (workflows)
                      AND nullif(finished.state, 'cancelled') IS NULL
                      FOR SHARE SKIP LOCKED);
    PERFORM awa.pause_point('compensate.after_locks');
    -- Reading again without a lock finds the workflows that were skipped. Their chores stay.
    busy := ARRAY(SELECT finished.job_id FROM awa.finished_jobs finished
                   WHERE finished.job_id = ANY (workflows)
                     AND nullif(finished.state, 'cancelled') IS NULL
                  EXCEPT SELECT unnest(ended));
    ended := ended || awa.gone_jobs(ARRAY(SELECT unnest(workflows) EXCEPT SELECT unnest(ended)));
    SELECT array_agg(entry.workflow_id ORDER BY entry.id) AS workflows,
           array_agg(entry.key ORDER BY entry.id) AS keys,
           array_agg(entry.value -> 'args' ORDER BY entry.id) AS args,
           jsonb_agg(jsonb_set(parsed.options, '{metadata}',
                               coalesce(parsed.options -> 'metadata', '{}')
                               || jsonb_build_object('_awa_compensates', entry.workflow_id))
                     ORDER BY entry.id) AS options
      INTO due
      FROM awa.cancel_jobs_of(ended) entry, CAST(entry.value -> 'options' AS jsonb) parsed(options);
    IF due.workflows IS NOT NULL THEN
        INSERT INTO awa.workflow_steps (workflow_id, key, type, function, value, children)
        SELECT given.workflow_id, given.key || '!', 'handled', 'awa.on_cancel', '[]',
               int8multirange(int8range(given.job_id, given.job_id + 1))
          FROM unnest(due.workflows, due.keys, awa.enqueue_follow_ups(due.args, due.options))
               given(workflow_id, key, job_id);
    END IF;
    DELETE FROM awa.workflow_chores chore
     WHERE chore.id = ANY (p_chores) AND chore.workflow_id <> ALL (busy);
    RETURN cardinality(workflows) - cardinality(busy);
END $$;

-- Cancels the waiting children that lost an `awa.first`, and asks the running ones to stop. Returns
-- the children to check again, because they or their descendants can still have an effect.
-- moves: available | scheduled | retryable | waiting_external -> cancelled
-- index: the indexes of awa.lock_waiting_set, awa.cancel_many, awa.with_journal and
--        awa.is_winding_down
-- bound: the given rows, and the entries of their descendants
-- The worker ends a running child's attempt, because only it knows when the handler has stopped.
CREATE OR REPLACE FUNCTION awa.cancel_losing_children(p_ids bigint[]) RETURNS bigint[]
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    locked record;
    active bigint[];
BEGIN
    SELECT * INTO locked FROM awa.lock_waiting_set(p_ids);
    IF cardinality(locked.ids) > 0 THEN
        PERFORM awa.cancel_waiting(locked.ids, locked.lanes, locked.seqs, locked.slots,
                                   'its workflow no longer waits for it');
    END IF;
    PERFORM awa.ask_to_stop(ARRAY(
        SELECT running.lane_seq FROM awa.running_attempts(locked.rest) running));
    active := ARRAY(SELECT missed.job_id FROM awa.explain_not_waiting(locked.rest) missed
                     WHERE missed.reason IN ('claimed', 'locked'));
    -- A new statement, so that it sees the chores of a workflow that has just ended.
    RETURN active || ARRAY(SELECT loser_id FROM unnest(awa.with_journal(p_ids)) loser_id
                            WHERE awa.is_winding_down(loser_id)
                           UNION
                           SELECT chore.workflow_id FROM awa.workflow_chores chore
                            WHERE chore.workflow_id = ANY (p_ids) AND chore.action = 'outlast');
END $$;

-- Counts the jobs of awa.on_cancel that cancelling these workflows and their descendants enqueues.
-- index: workflow_steps (workflow_id, key); the indexes of awa.descendants and awa.cancel_jobs_of
-- bound: the entries of these workflows and their descendants
CREATE OR REPLACE FUNCTION awa.count_cancel_jobs(p_workflows bigint[]) RETURNS bigint
LANGUAGE sql STABLE SET enable_seqscan = off AS $$
    SELECT count(*) FROM awa.cancel_jobs_of(ARRAY(
        SELECT unnest(p_workflows)
        UNION
        SELECT step.workflow_id
          FROM unnest(p_workflows) root_id, unnest(awa.descendants(root_id)) id_range
         CROSS JOIN LATERAL (
               SELECT step.workflow_id FROM awa.workflow_steps step
                WHERE step.workflow_id >= lower(id_range) AND step.workflow_id < upper(id_range)
                  AND step.function = 'awa.on_cancel' OFFSET 0) step
         WHERE NOT EXISTS (SELECT FROM awa.finished_jobs finished
                            WHERE finished.job_id = step.workflow_id)));
$$;
