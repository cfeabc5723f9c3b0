-- Retries failed and cancelled jobs at once, and runs deferred ones now.
-- moves: failed | cancelled | scheduled | retryable -> available
-- index: finished_jobs and deferred_jobs primary keys
-- bound: the given rows
-- params: job ids. Returns moved, unique_conflict (with the holder) or locked (an open transaction
--         holds the key: try again). A job without attempts left gets one more. Jobs that wait for
--         a callback don't change.
CREATE OR REPLACE FUNCTION awa.retry_jobs(p_ids bigint[])
    RETURNS TABLE (job_id bigint, outcome text, holder bigint)
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off SET jit = off AS $$
#variable_conflict use_column
DECLARE
    deferred bigint[];
    ended bigint[];
BEGIN
    PERFORM awa.require_read_committed();
    SELECT array_agg(k.job_id) INTO deferred
      FROM (SELECT d.job_id FROM awa.deferred_jobs d WHERE d.job_id = ANY (p_ids)
               AND d.state IN ('scheduled', 'retryable')
             ORDER BY d.job_id FOR UPDATE SKIP LOCKED) k;
    SELECT array_agg(k.job_id) INTO ended
      FROM (SELECT f.job_id FROM awa.finished_jobs f WHERE f.job_id = ANY (p_ids)
               AND f.state IN ('failed', 'cancelled')
             ORDER BY f.job_id FOR UPDATE) k;
    RETURN QUERY
    SELECT c.job_id, c.outcome, c.holder
      FROM awa.change_jobs(deferred || ended, NULL, NULL, NULL,
                           ARRAY[jsonb_build_object('state', 'available', 'is_retry', true,
                                                    'run_at', clock_timestamp())]) c;
END $$;

DROP FUNCTION IF EXISTS awa.retry_locked(
    bigint[], int[], bigint[], smallint[], int, float8, bigint, bigint, timestamptz);

-- Retries locked jobs of a batch operation.
-- moves: failed | cancelled | retryable -> available | scheduled; available -> scheduled
-- index: finished_jobs, dlq_entries and deferred_jobs primary keys, then those of awa.change_jobs
-- bound: the given rows
-- params: the result of awa.lock_jobs_set in this transaction (null positions: not in a lane); the
--         new maximum number of attempts (null: unchanged); the seconds over which awa.spread
--         distributes the jobs from p_start on, and its other parameters; whether to include
--         available jobs
-- Returns the same as awa.change_jobs, or filter_drift for jobs that are dead letters or in another
-- state.
CREATE OR REPLACE FUNCTION awa.retry_locked(
    p_ids bigint[], p_lanes int[], p_seqs bigint[], p_slots smallint[], p_max_attempts int,
    p_spread_s float8, p_done bigint, p_total bigint, p_start timestamptz,
    p_available boolean DEFAULT false)
RETURNS TABLE (job_id bigint, outcome text, detail text, before jsonb, holder bigint,
               lane_id int, lane_seq bigint, slot smallint, attempt smallint)
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
#variable_conflict use_column
DECLARE
    outside constant bigint[] := awa.outside_lanes(p_ids, p_lanes);
    extra constant jsonb := jsonb_strip_nulls(jsonb_build_object('max_attempts', p_max_attempts,
                                                                 'is_retry', true));
    at_once constant jsonb := jsonb_build_object('state', 'available', 'run_at', clock_timestamp())
                              || extra;
    changes jsonb[];
BEGIN
    WITH deferred AS MATERIALIZED (
        SELECT d.job_id, d.state FROM awa.deferred_jobs d
         WHERE d.job_id = ANY (outside) ORDER BY d.job_id
    ), jobs AS (
        SELECT u.n,
               p_start + awa.spread(p_spread_s, p_done + row_number() OVER (ORDER BY u.id) - 1,
                                    p_total) AS run_at,
               u.id IN (SELECT f.job_id FROM awa.finished_jobs f
                         WHERE f.job_id = ANY (outside) AND f.state IN ('failed', 'cancelled')
                        UNION ALL
                        SELECT d.job_id FROM deferred d WHERE d.state = 'retryable')
               AND u.id NOT IN (SELECT q.job_id FROM awa.dlq_entries q
                                 WHERE q.job_id = ANY (outside)) AS eligible,
               p_available AND (u.lane_id IS NOT NULL OR u.id IN (
                   SELECT d.job_id FROM deferred d WHERE d.state = 'available')) AS due
          FROM unnest(p_ids, p_lanes) WITH ORDINALITY u(id, lane_id, n)
    )
    SELECT array_agg(CASE WHEN NOT (k.eligible OR k.due) THEN '{"skip": "filter_drift"}'
                          WHEN NOT k.due AND k.run_at <= clock_timestamp() THEN at_once
                          ELSE jsonb_build_object('state', 'scheduled', 'run_at', k.run_at) || extra
                     END ORDER BY k.n)
      INTO changes FROM jobs k;
    RETURN QUERY SELECT * FROM awa.change_jobs(p_ids, p_lanes, p_seqs, p_slots, changes);
END $$;

DROP FUNCTION IF EXISTS awa.take_ended_keys, awa.drop_ended_keys;

-- Deletes ended jobs, releases their unique keys, and tells their workflows.
-- moves: failed | cancelled -> gone
-- index: finished_jobs primary key
-- bound: the given rows
CREATE OR REPLACE FUNCTION awa.delete_ended(p_ids bigint[])
RETURNS TABLE (job_id bigint, kind text, queue text, state text)
LANGUAGE sql VOLATILE SET enable_seqscan = off SET jit = off AS $$
    WITH deleted AS MATERIALIZED (
        DELETE FROM awa.finished_jobs f WHERE f.job_id = ANY (p_ids)
        RETURNING f.job_id, f.unique_key, f.kind, f.queue, f.state, f.parent_step,
                  CASE WHEN f.parent_step IS NOT NULL THEN f.errors -> -1 END AS error
    ), relatives AS MATERIALIZED (
        SELECT awa.forget_deleted(array_agg(g.job_id), array_agg(g.parent_step), array_agg(g.state),
                                  array_agg(g.error)) FROM deleted g HAVING count(*) > 0
    ), keys AS MATERIALIZED (
        SELECT awa.follow_keys(array_agg(g.job_id), array_agg(g.unique_key), array_agg(g.queue),
                               array_agg(g.state), array_agg('gone'::text))
          FROM deleted g WHERE g.unique_key IS NOT NULL HAVING count(*) > 0
    )
    SELECT g.job_id, g.kind, g.queue, g.state FROM deleted g LEFT JOIN keys ON true
      LEFT JOIN relatives ON true;
$$;
