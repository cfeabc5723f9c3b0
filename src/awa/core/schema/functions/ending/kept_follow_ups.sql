-- Inserts the follow-ups of jobs that waited for callbacks and have ended; returns how many.
-- moves: nothing -> available | scheduled
-- index: callbacks primary key; the indexes of awa.enqueue_many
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
    PERFORM awa.enqueue_many(kept.args, kept.options);
    RETURN cardinality(kept.args);
END $$;
