-- Starts a workflow afresh under the same job id, so that its journal doesn't grow forever.

-- Gives workflows that this transaction has snoozed new arguments and an empty journal.
-- moves: scheduled -> available
-- index: deferred_jobs primary key; each table's index on workflow_id
-- bound: the journals of the given workflows
-- params: arrays of equal length: workflow, its arguments; a JSON array with the shape of each
--         call; whether the new round gets an idempotency key of its own
-- An empty round remains, so that the workflow still counts as started. The key depends on
-- _awa_round, which only a worker that reads it asks for: a key must not change within a round.
CREATE OR REPLACE FUNCTION awa.continue_workflows(
    p_ids bigint[], p_args json[], p_shapes jsonb, p_has_own_key boolean DEFAULT false) RETURNS void
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
    keep_keys constant interval := '30 days';
    queues text[];
BEGIN
    -- The signals of awa.kept_signals stay for the next run.
    DELETE FROM awa.workflow_signals signal
     WHERE signal.workflow_id = ANY (p_ids)
       AND signal.id IN (SELECT step.signal_id FROM awa.workflow_steps step
                          WHERE step.workflow_id = ANY (p_ids)
                            AND (step.type = 'signal' OR step.function IS NULL));
    DELETE FROM awa.workflow_signal_keys signal_key
     WHERE signal_key.workflow_id = ANY (p_ids) AND signal_key.sent_at < now() - keep_keys;
    DELETE FROM awa.workflow_steps step WHERE step.workflow_id = ANY (p_ids);
    DELETE FROM awa.workflow_values stored WHERE stored.workflow_id = ANY (p_ids);
    DELETE FROM awa.workflow_inbox inbox WHERE inbox.workflow_id = ANY (p_ids);
    DELETE FROM awa.cancelled_children cancelled WHERE cancelled.workflow_id = ANY (p_ids);
    DELETE FROM awa.revived_children revival WHERE revival.workflow_id = ANY (p_ids);
    DELETE FROM awa.workflow_windows gather WHERE gather.workflow_id = ANY (p_ids);
    DELETE FROM awa.workflow_places place WHERE place.workflow_id = ANY (p_ids);
    INSERT INTO awa.workflow_steps (workflow_id, key, type, value)
    SELECT unnest(p_ids), '#1!', 'handled', '[]';
    WITH changed AS (
        UPDATE awa.deferred_jobs deferred
           SET args = given.args, attempt = 0,
               metadata = deferred.metadata - '{_awa_call,_awa_round}'::text[] || (
                   SELECT jsonb_strip_nulls(jsonb_build_object(
                              '_awa_continued', next.number,
                              '_awa_round', CASE WHEN p_has_own_key THEN next.number END))
                     -- Any program can write metadata, so check the counter before the cast.
                     FROM (SELECT CASE WHEN deferred.metadata ->> '_awa_continued' ~ '^[0-9]{1,15}$'
                                       THEN (deferred.metadata ->> '_awa_continued')::bigint + 1
                                       ELSE 1 END) next(number))
                   || CASE WHEN given.shape = 'null' THEN '{}'
                           ELSE jsonb_build_object('_awa_call', given.shape) END
          FROM ROWS FROM (unnest(p_ids), unnest(p_args), jsonb_array_elements(p_shapes))
               given(id, args, shape)
         WHERE deferred.job_id = given.id AND deferred.job_id = ANY (p_ids) RETURNING deferred.queue
    )
    SELECT array_agg(DISTINCT changed.queue) INTO queues FROM changed;
    PERFORM awa.make_ready(pg_current_xact_id(), p_ids);
    PERFORM awa.announce_jobs(queue_name) FROM unnest(queues) queue_name;
END $$;
