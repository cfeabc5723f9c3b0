-- Cancelling a cancelled job changes nothing about the job, but it is a decision: the undo of the
-- first cancellation must not start the job. The job's history records it.

-- Returns the code of an entry in a job's history. Every release stores the code and then the
-- details for people, as core/query/recorded_changes.py describes. Only the code decides anything.
CREATE OR REPLACE FUNCTION awa.change_code(p_stored text) RETURNS text
LANGUAGE sql IMMUTABLE RETURN split_part(p_stored, ' ', 1);

-- Returns when cancelled jobs were cancelled again, one by one or in bulk. It is inlined.
-- index: job_changes primary key, reselected_jobs_by_job
CREATE OR REPLACE FUNCTION awa.repeated_cancellations()
RETURNS TABLE (job_id bigint, at timestamptz)
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT entry.job_id, entry.at FROM awa.job_changes entry
     WHERE awa.change_code(entry.change) = 'confirmed'
    UNION ALL
    SELECT again.job_id, again.at FROM awa.reselected_jobs again WHERE again.is_in_force;
END;

-- Records that cancelled jobs were cancelled again. Returns those of the jobs that aren't cancelled
-- any more, or that another transaction is about to change.
-- index: finished_jobs and job_changes primary keys
-- bound: the given jobs, and their history
-- params: the jobs, and the actor (null: awa.actor)
-- Until the caller commits, the lock keeps operations from the jobs, but not other callers.
CREATE OR REPLACE FUNCTION awa.cancel_again(p_ids bigint[], p_actor text) RETURNS bigint[]
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off AS $$
DECLARE
    undecided bigint[];
    locked bigint[];
BEGIN
    PERFORM awa.require_read_committed();
    -- Programs repeat their calls. If an earlier call has decided already, nothing is locked.
    undecided := ARRAY(
        SELECT given.id FROM unnest(p_ids) given(id)
         WHERE NOT EXISTS (
               SELECT FROM awa.finished_jobs job JOIN awa.job_changes entry USING (job_id)
                WHERE job.job_id = given.id AND nullif(job.state, 'cancelled') IS NULL
                  AND entry.at > job.finalized_at
                  AND awa.change_code(entry.change) IN ('cancelled', 'confirmed') OFFSET 0));
    locked := ARRAY(SELECT job.job_id FROM awa.finished_jobs job
                     WHERE job.job_id = ANY (undecided) AND nullif(job.state, 'cancelled') IS NULL
                     ORDER BY job.job_id FOR KEY SHARE SKIP LOCKED);
    PERFORM awa.record_change(id, 'confirmed as cancelled', p_actor, '{}') FROM unnest(locked) id;
    RETURN ARRAY(SELECT unnest(undecided) EXCEPT SELECT unnest(locked));
END $$;

-- Returns the job that holds a unique key, and the cancelled jobs that would take it if they were
-- restored. One snapshot shows both, so a job that an operation cancels or restores is in either.
-- index: unique_keys primary key, finished_jobs_cancelled_keys
-- bound: newest_max jobs for each recipe
-- params: as awa.unique_holder, with the metadata in the field `scope` of the options
-- A key has one job at a time, so an operation's job is among the newest when the next call comes.
CREATE OR REPLACE FUNCTION awa.jobs_with_key(
    p_kind text, p_args json, p_queue text, p_unique_opts jsonb, p_run_at timestamptz)
RETURNS TABLE (holder bigint, cancelled bigint[])
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off AS $$
DECLARE
    newest_max constant int := 20;
    metadata constant jsonb := p_unique_opts -> 'scope';
    scope constant jsonb := awa.scope_of(metadata);
    keys constant jsonb := metadata -> '_awa_scope';
    is_unscoped constant boolean := metadata ? '_awa_unscoped';
    unscoped bytea[];
    recipes bytea[];
BEGIN
    PERFORM awa.check_unique_opts(p_unique_opts - 'scope');
    unscoped := awa.possible_recipes(p_kind, p_args, p_unique_opts,
                                     coalesce(p_run_at, clock_timestamp()));
    recipes := awa.recipes_in_scope(unscoped, p_queue, metadata);
    RETURN QUERY
    SELECT (SELECT held.job_id
              FROM unnest(recipes) WITH ORDINALITY given(recipe, place)
              JOIN awa.unique_keys held ON held.key = awa.held_key(given.recipe, p_queue)
             ORDER BY given.place LIMIT 1),
           ARRAY(SELECT job.job_id
                   FROM (SELECT DISTINCT unnest(recipes || unscoped)) given(recipe)
                  CROSS JOIN LATERAL (
                        SELECT ended.job_id, ended.metadata FROM awa.finished_jobs ended
                         WHERE ended.state = 'cancelled' AND ended.unique_key IS NOT NULL
                           AND substr(ended.unique_key, 3, 32) = substr(given.recipe, 3, 32)
                           AND CASE get_byte(ended.unique_key, 1) & 1 WHEN 1 THEN ended.queue
                                    ELSE '' END
                               = CASE get_byte(given.recipe, 1) & 1 WHEN 1 THEN p_queue ELSE '' END
                         ORDER BY ended.finalized_at DESC LIMIT newest_max) job
                  WHERE scope IS NULL OR is_unscoped
                     OR awa.context_values(job.metadata, keys) = scope);
END $$;
