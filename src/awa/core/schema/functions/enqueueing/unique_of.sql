-- Describes the unique key of a job, and returns the job that holds the key. No row if the job
-- isn't unique.
-- index: deferred_jobs, finished_jobs and unique_keys primary keys, ready_entries (job_id)
-- bound: one job
-- params: the job's id, queue and state. Returns the states in which the job holds its key; whether
--         the key depends on the queue, all arguments, some arguments, a period or an explicit key;
--         whether the job should hold the key in its state; the current holder (null: none); and
--         whether the job is debounced.
CREATE OR REPLACE FUNCTION awa.unique_of(p_id bigint, p_queue text, p_state text)
RETURNS TABLE (states text[], by_queue boolean, by_args boolean, by_some_args boolean,
               by_period boolean, by_key boolean,
               wanted boolean, holder bigint, is_debounced boolean)
LANGUAGE sql VOLATILE SET enable_seqscan = off AS $$
    SELECT ARRAY(SELECT s
                   FROM unnest('{scheduled,available,running,completed,retryable,failed,'
                               'cancelled,waiting_external}'::text[]) s
                  WHERE awa.holds_key_in(k.uniqueness, s)),
           f & 1 <> 0, f & 2 <> 0, f & 4 <> 0, f & 8 <> 0, f & 16 <> 0,
           awa.holds_key_in(k.uniqueness, p_state),
           (SELECT u.job_id FROM awa.unique_keys u
             WHERE u.key = awa.held_key(k.uniqueness, p_queue)),
           awa.is_debounced(k.uniqueness)
      FROM (SELECT coalesce((SELECT d.unique_key FROM awa.deferred_jobs d WHERE d.job_id = p_id),
                            (SELECT f.unique_key FROM awa.finished_jobs f WHERE f.job_id = p_id),
                            (SELECT r.unique_key FROM awa.ready_entries r WHERE r.job_id = p_id
                              ORDER BY r.lane_seq DESC LIMIT 1)) AS uniqueness) k
     CROSS JOIN LATERAL get_byte(k.uniqueness, 1) f
     WHERE k.uniqueness IS NOT NULL;
$$;
