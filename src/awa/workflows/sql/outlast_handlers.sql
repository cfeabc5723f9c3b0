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
-- version of the work can't overtake them. They take the place of a handler without a worker.
-- index: workflow_chores (workflow_id, step_id); finished_jobs and concurrency_admissions primary
--        keys
-- bound: the given rows, and the permits of their keys
CREATE OR REPLACE FUNCTION awa.outlast_children(p_workflows bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    WITH kept AS (
        INSERT INTO awa.stopping_handlers (key_hash, lane_seq, job_id, runtime_id, place)
        SELECT awa.hash_of_key(permit.key), -permit.job_id, permit.job_id, awa.no_runtime(),
               permit.place
          FROM awa.finished_jobs workflow CROSS JOIN LATERAL (
               SELECT permit.* FROM awa.concurrency_admissions permit
                WHERE permit.key = workflow.concurrency_key AND permit.job_id = workflow.job_id
                LIMIT 1) permit
         WHERE workflow.job_id = ANY (p_workflows)
           AND awa.keeps_key(workflow.metadata, workflow.attempt)
           AND EXISTS (SELECT FROM awa.workflow_chores chore
                        WHERE chore.workflow_id = workflow.job_id AND chore.action = 'cancel'
                       OFFSET 0)
        ON CONFLICT (key_hash, lane_seq) DO UPDATE SET place = excluded.place
        RETURNING job_id
    )
    INSERT INTO awa.workflow_chores (workflow_id, action) SELECT kept.job_id, 'release' FROM kept;
END $$;

-- Frees the permits that awa.outlast_children has kept, and deletes these locked chores. A workflow
-- that an undo has restored meanwhile gets its permit back.
-- moves: available (parked) -> available
-- index: the primary keys of workflow_chores and deferred_jobs; the indexes of awa.release_turns
CREATE OR REPLACE FUNCTION awa.release_after_children(p_chores bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    workflows constant bigint[] := ARRAY(
        SELECT chore.workflow_id FROM awa.workflow_chores chore WHERE chore.id = ANY (p_chores));
BEGIN
    DELETE FROM awa.workflow_chores chore WHERE chore.id = ANY (p_chores);
    PERFORM awa.retake_permits(ARRAY(SELECT deferred.job_id FROM awa.deferred_jobs deferred
                                      WHERE deferred.job_id = ANY (workflows)
                                        FOR UPDATE SKIP LOCKED));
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
