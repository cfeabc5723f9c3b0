-- Functions that insert follow-ups, in the transaction that ends their jobs.
--
-- That transaction ends up to a thousand attempts, so it must not wait for an application that has
-- used the key of a unique follow-up. It stores a *stand-in* instead: a scheduled job without keys,
-- whose metadata has the missing options under _awa_unique. awa.promote exchanges it for the
-- follow-up once the key is free.

-- Inserts follow-ups, and returns their ids. For a duplicate, that is the id of the key's holder.
-- moves: nothing -> available | scheduled; the moves of awa.replace_holder
-- index: the indexes of awa.enqueue_many
-- bound: the given rows
-- params: as awa.enqueue_many
CREATE OR REPLACE FUNCTION awa.enqueue_follow_ups(p_args json[], p_options jsonb) RETURNS bigint[]
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    IF p_options @? '$[*].unique_opts' THEN
        BEGIN
            RETURN awa.enqueue_without_waiting(p_args, p_options, '20ms');
        EXCEPTION WHEN lock_not_available OR invalid_parameter_value THEN
            SELECT jsonb_agg(CASE WHEN u.options ? 'unique_opts' THEN awa.stand_in_for(u.options)
                                  ELSE u.options END ORDER BY u.ord) INTO p_options
              FROM jsonb_array_elements(p_options) WITH ORDINALITY u(options, ord);
        END;
    END IF;
    RETURN ARRAY(SELECT e.job_id FROM awa.enqueue_many(p_args, p_options) e ORDER BY e.ord);
END $$;

-- As awa.enqueue_follow_ups, but raises lock_not_available if another transaction is in the way.
-- index: the indexes of awa.enqueue_many and awa.lock_holder
-- bound: the given rows
-- One by one, because a conflict would otherwise reject all jobs.
CREATE OR REPLACE FUNCTION awa.enqueue_without_waiting(
    p_args json[], p_options jsonb, p_lock_timeout text) RETURNS bigint[]
LANGUAGE plpgsql VOLATILE SET lock_timeout = 0 AS $$
DECLARE
    o awa.job_options;
    holder bigint;
    ids bigint[] := '{}';
BEGIN
    PERFORM set_config('lock_timeout', p_lock_timeout, true);
    FOR n IN 1 .. cardinality(p_args) LOOP
        o := jsonb_populate_record(awa.default_options(), p_options -> (n - 1));
        -- A replacement would sleep while its holder is locked, which no timeout ends.
        IF o.unique_opts ->> 'on_conflict' = 'replace' AND NOT o.unique_opts ? 'debounce' THEN
            holder := awa.unique_holder(o.kind, p_args[n], o.queue, o.unique_opts, o.run_at,
                                        o.metadata);
            IF holder IS NOT NULL AND NOT EXISTS (SELECT FROM awa.lock_holder(holder))
               AND awa.explain_holder(holder) = 'locked' THEN
                RAISE lock_not_available;
            END IF;
        END IF;
        ids := ids || (SELECT e.job_id FROM awa.enqueue_many(
            ARRAY[p_args[n]], jsonb_build_array((p_options -> (n - 1)) || '{"alone": true}')) e);
    END LOOP;
    RETURN ids;
END $$;

-- Returns the options of the stand-in for a follow-up with these options.
CREATE OR REPLACE FUNCTION awa.stand_in_for(p_options jsonb) RETURNS jsonb
LANGUAGE sql VOLATILE
    RETURN (p_options - '{unique_opts,concurrency_key}'::text[]) || jsonb_build_object(
        'run_at', clock_timestamp() + interval '1 s',
        'metadata', coalesce(p_options -> 'metadata', '{}') || jsonb_build_object(
            '_awa_unique',
            p_options - '{args,kind,queue,priority,max_attempts,tags,metadata}'::text[]));

-- Exchanges due stand-ins for their follow-ups. Those whose key is still in use are postponed.
-- moves: scheduled -> nothing; the moves of awa.enqueue_follow_ups
-- index: deferred_jobs primary key; the indexes of awa.enqueue_without_waiting
-- bound: the given rows, which the caller has locked; about 1 ms for each key that is in use
CREATE OR REPLACE FUNCTION awa.exchange_stand_ins(p_ids bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    job record;
BEGIN
    FOR job IN SELECT d.job_id, d.args, d.metadata -> '_awa_unique' || jsonb_build_object(
                          'kind', d.kind, 'queue', d.queue, 'priority', d.priority,
                          'max_attempts', d.max_attempts, 'tags', d.tags,
                          'metadata', nullif(d.metadata - '_awa_unique', '{}')) AS options
                 FROM awa.deferred_jobs d WHERE d.job_id = ANY (p_ids) ORDER BY d.job_id LOOP
        BEGIN
            PERFORM awa.enqueue_without_waiting(ARRAY[job.args], jsonb_build_array(job.options),
                                                '1ms');
            DELETE FROM awa.deferred_jobs d WHERE d.job_id = job.job_id;
        EXCEPTION WHEN lock_not_available THEN
            UPDATE awa.deferred_jobs d SET run_at = clock_timestamp() + interval '1 s'
             WHERE d.job_id = job.job_id;
        WHEN data_exception THEN  -- such as arguments that can't be compared
            RAISE WARNING 'the follow-up % runs without its unique key: %', job.job_id, SQLERRM;
            UPDATE awa.deferred_jobs d SET metadata = nullif(d.metadata - '_awa_unique', '{}')
             WHERE d.job_id = job.job_id;
        END;
    END LOOP;
END $$;

-- Inserts the follow-ups of jobs that waited for callbacks and have ended; returns how many.
-- moves: nothing -> available | scheduled
-- index: callbacks primary key; the indexes of awa.enqueue_follow_ups
-- bound: what the callbacks keep
-- params: arrays of equal length: callbacks that were resolved in this transaction, and the state
--         that each job ended in
CREATE OR REPLACE FUNCTION awa.insert_kept_follow_ups(p_callbacks uuid[], p_states text[])
    RETURNS int
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    kept record;
BEGIN
    SELECT array_agg((f.job ->> 'args')::json ORDER BY u.ord, f.n) AS args,
           jsonb_agg(f.job ORDER BY u.ord, f.n) AS options INTO kept
      FROM unnest(p_callbacks, p_states) WITH ORDINALITY u(callback_id, state, ord)
      JOIN awa.callbacks c ON c.callback_id = u.callback_id
     CROSS JOIN LATERAL jsonb_array_elements(CASE u.state WHEN 'completed' THEN c.if_completed
                                             WHEN 'failed' THEN c.if_failed END)
                        WITH ORDINALITY f(job, n);
    IF kept.args IS NULL THEN RETURN 0; END IF;
    PERFORM awa.enqueue_follow_ups(kept.args, kept.options);
    RETURN cardinality(kept.args);
END $$;
