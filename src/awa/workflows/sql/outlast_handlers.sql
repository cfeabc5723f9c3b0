-- A cancellation or a deadline ends a job at once, but its handler may keep running. A chore with
-- the action `outlast` waits until the worker reports that the handler has stopped. Until then, the
-- parent workflow doesn't see the failure, and a job that is itself a workflow doesn't replay. This
-- keeps a compensation, such as a refund, from running before the charge that it reverses.

-- Starts waiting for the handlers of jobs that have just ended. Each job's last error names its
-- worker. Runtimes that don't report when a handler stops are skipped.
-- index: runtimes primary key
CREATE OR REPLACE FUNCTION awa.outlast_handlers(p_ids bigint[], p_errors jsonb[]) RETURNS void
LANGUAGE sql VOLATILE AS $$
    INSERT INTO awa.workflow_chores (workflow_id, action, runtime_id)
    SELECT given.id, 'outlast', worker.id
      FROM unnest(p_ids, p_errors) given(id, error)
      JOIN awa.runtimes worker ON worker.id = awa.error_runtime(given.error)
     WHERE worker.state = 'alive' AND worker.releases_turns;
$$;

-- Makes cancelled workflows keep their permits until their children have stopped, so that a later
-- version of the work can't overtake them.
-- index: workflow_chores (workflow_id, step_id); finished_jobs, deferred_jobs and
--        concurrency_admissions primary keys
-- bound: the given rows, and the permits of their keys
-- A sequential workflow that was waiting has its turn instead, in the row that it is leaving.
CREATE OR REPLACE FUNCTION awa.outlast_children(p_workflows bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    PERFORM awa.keep_for_children(array_agg(workflow.job_id), array_agg(workflow.concurrency_key),
                                  array_agg(permit.place))
       FROM awa.finished_jobs workflow CROSS JOIN LATERAL (
            SELECT permit.place FROM awa.concurrency_admissions permit
             WHERE permit.key = workflow.concurrency_key AND permit.job_id = workflow.job_id
            UNION ALL
            SELECT 1::smallint FROM awa.deferred_jobs waiting
             WHERE waiting.job_id = workflow.job_id AND waiting.has_turn IS TRUE
             LIMIT 1) permit
      WHERE workflow.job_id = ANY (p_workflows)
        AND awa.keeps_key(workflow.metadata, workflow.attempt)
        AND EXISTS (SELECT FROM awa.workflow_chores chore
                     WHERE chore.workflow_id = workflow.job_id AND chore.action = 'cancel' OFFSET 0)
     HAVING count(*) > 0;
END $$;

-- Keeps permits for ended workflows, which take the place of a handler without a worker.
-- params: arrays of equal length: workflow, key, permit
CREATE OR REPLACE FUNCTION awa.keep_for_children(p_workflows bigint[], p_keys text[],
                                                 p_places smallint[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    INSERT INTO awa.stopping_handlers (key_hash, lane_seq, job_id, runtime_id, place)
    SELECT awa.hash_of_key(kept.key), -kept.job_id, kept.job_id, awa.no_runtime(), kept.place
      FROM unnest(p_workflows, p_keys, p_places) kept(job_id, key, place)
    ON CONFLICT (key_hash, lane_seq) DO UPDATE SET place = excluded.place;
    INSERT INTO awa.workflow_chores (workflow_id, action) SELECT unnest(p_workflows), 'release';
END $$;

-- Frees the permits that awa.keep_for_children has kept, and deletes these locked chores. A failed
-- workflow keeps its permit while it has open children. One that waits again gets its permit back.
-- moves: available (parked) -> available
-- index: the primary keys of workflow_chores, finished_jobs, deferred_jobs and stopping_handlers;
--        the indexes of awa.has_open_children, awa.release_places and awa.release_turns
-- bound: the given rows
CREATE OR REPLACE FUNCTION awa.release_after_children(p_chores bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    own_txid constant xid8 := pg_current_xact_id();
    workflows bigint[] := ARRAY(
        SELECT chore.workflow_id FROM awa.workflow_chores chore WHERE chore.id = ANY (p_chores));
    revived constant bigint[] := ARRAY(
        SELECT deferred.job_id FROM awa.deferred_jobs deferred
         WHERE deferred.job_id = ANY (workflows) FOR UPDATE SKIP LOCKED);
    returned record;
BEGIN
    workflows := revived || ARRAY(
        SELECT unnest(workflows)
        EXCEPT SELECT deferred.job_id FROM awa.deferred_jobs deferred
                WHERE deferred.job_id = ANY (workflows)
        EXCEPT SELECT failed.job_id FROM awa.finished_jobs failed
                WHERE failed.job_id = ANY (workflows)
                  AND CASE WHEN failed.state = 'failed'
                           THEN awa.has_open_children(failed.job_id) END);
    DELETE FROM awa.workflow_chores chore
     WHERE chore.id = ANY (p_chores) AND (chore.workflow_id IN (SELECT unnest(workflows))) IS TRUE;
    UPDATE awa.workflow_chores chore
       SET due_at = clock_timestamp()
                    + least(interval '0.1 s' + (now() - chore.added_at) / 10, '2 s')
     WHERE chore.id = ANY (p_chores);
    WITH admitted AS (
        INSERT INTO awa.concurrency_admissions (key, place, job_id)
        SELECT workflow.concurrency_key, kept.place, workflow.job_id
          FROM awa.deferred_jobs workflow CROSS JOIN LATERAL (
               SELECT kept.place FROM awa.stopping_handlers kept
                WHERE kept.key_hash = awa.hash_of_key(workflow.concurrency_key)
                  AND kept.lane_seq = -workflow.job_id OFFSET 0) kept
         WHERE workflow.job_id = ANY (revived)
           AND NOT EXISTS (SELECT FROM awa.concurrency_admissions own
                            WHERE own.key = workflow.concurrency_key
                              AND own.job_id = workflow.job_id OFFSET 0)
        ON CONFLICT DO NOTHING RETURNING job_id, key
    )
    SELECT array_agg(admitted.job_id) AS ids, array_agg(admitted.key) AS keys INTO returned
      FROM admitted;
    -- This puts a parked workflow into its lane, and gives a sequential one its turn instead.
    IF returned.ids IS NOT NULL THEN
        PERFORM awa.release_places(own_txid, returned.ids, returned.keys);
    END IF;
    PERFORM awa.release_turns(awa.no_runtime(), ARRAY(SELECT -id FROM unnest(workflows) id));
END $$;

-- Stops waiting for handlers: deletes the chores, and schedules a check of their jobs and of the
-- parent workflows.
-- index: the primary keys of workflow_chores, finished_jobs and workflow_steps
CREATE OR REPLACE FUNCTION awa.end_outlasting(p_chores bigint[]) RETURNS void
LANGUAGE sql VOLATILE AS $$
    WITH ended AS (
        DELETE FROM awa.workflow_chores chore WHERE chore.id = ANY (p_chores)
        RETURNING chore.workflow_id
    )
    INSERT INTO awa.workflow_inbox (workflow_id)
    SELECT ended.workflow_id FROM ended
    UNION
    SELECT step.workflow_id FROM ended
     CROSS JOIN LATERAL (SELECT finished.parent_step FROM awa.finished_jobs finished
                          WHERE finished.job_id = ended.workflow_id OFFSET 0) finished
     CROSS JOIN LATERAL (SELECT step.workflow_id FROM awa.workflow_steps step
                          WHERE step.id = finished.parent_step OFFSET 0) step;
$$;

-- Stops waiting for a handler if its worker is gone, or after ten minutes, so that a hung handler
-- can't block a workflow forever. Checks the other chores again later. The caller locks the chores.
-- index: the primary keys of workflow_chores and runtimes
CREATE OR REPLACE FUNCTION awa.expire_handler_waits(p_chores bigint[], p_now timestamptz)
RETURNS void
LANGUAGE sql VOLATILE AS $$
    SELECT awa.end_outlasting(ARRAY(
        SELECT chore.id FROM awa.workflow_chores chore
         WHERE chore.id = ANY (p_chores)
           AND (chore.added_at + interval '10 minutes' <= p_now
                OR NOT EXISTS (SELECT FROM awa.runtimes worker
                                WHERE worker.id = chore.runtime_id AND worker.state = 'alive'))));
    UPDATE awa.workflow_chores chore SET due_at = clock_timestamp() + interval '5 s'
     WHERE chore.id = ANY (p_chores);
$$;
