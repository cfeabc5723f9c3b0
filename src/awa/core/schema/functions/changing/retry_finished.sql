-- Returns the old values of a job that a retry or its undo gives another queue or priority.
CREATE OR REPLACE FUNCTION awa.route_before(p_queue text, p_priority int, p_shard int,
                                            p_metadata jsonb) RETURNS jsonb
LANGUAGE sql STABLE
    RETURN jsonb_build_object('queue', p_queue, 'priority', p_priority, 'shard', p_shard,
                              'metadata', coalesce(awa.origin_stamps(p_metadata), '{}'));

-- Returns one row: the change that retries a job, with the parameters of awa.change_of. The job
-- loses its `expires` if that has passed when it is due.
-- params: p_shards is the number of shards of p_queue (null: the job keeps its shard)
CREATE OR REPLACE FUNCTION awa.retry_of(
    j awa.locked_job, p_state text, p_run_at timestamptz, p_max_attempts int, p_now timestamptz,
    p_queue text DEFAULT NULL, p_priority int DEFAULT NULL, p_shards int DEFAULT NULL)
RETURNS SETOF awa.job_change
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT c.* FROM (SELECT p_queue <> j.queue OR p_priority <> j.priority AS moves) n,
                    awa.change_of(
        j, p_state, p_run_at, p_max_attempts, p_is_retry => true,
        p_queue => p_queue, p_priority => p_priority,
        p_shard => CASE WHEN n.moves THEN j.route_shard % p_shards END,
        p_metadata => CASE WHEN n.moves THEN awa.with_origin(
            j.metadata, j.queue, j.priority, p_queue, p_priority::smallint) END,
        p_before => CASE WHEN n.moves
            THEN awa.route_before(j.queue, j.priority, j.route_shard, j.metadata) END,
        p_expires => awa.expiry_of_retry(j.metadata, j.created_at, greatest(p_now, p_run_at)),
        p_children_at => CASE p_state WHEN 'scheduled' THEN p_run_at END) c;
END;

-- Retries failed and cancelled jobs at once, and runs deferred ones now.
-- moves: failed | cancelled | scheduled | retryable -> available
-- index: finished_jobs and deferred_jobs primary keys
-- bound: the given rows
-- params: job ids. Returns moved, unique_conflict (with the holder) or locked (an open transaction
--         holds the key: try again). A job without attempts left gets one more. Jobs that wait for
--         a callback don't change.
CREATE OR REPLACE FUNCTION awa.retry_jobs(p_ids bigint[])
    RETURNS TABLE (job_id bigint, outcome text, holder bigint)
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off AS $$
#variable_conflict use_column
DECLARE
    deferred bigint[];
    ended bigint[];
    now_ timestamptz;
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
    now_ := clock_timestamp();
    RETURN QUERY
    SELECT r.job_id, r.outcome, r.holder FROM awa.revive_jobs(ARRAY(
        SELECT c FROM awa.locked_jobs(deferred || ended) j,
                      awa.retry_of(j, 'available', now_, NULL, now_) c)) r;
END $$;

-- Retries locked jobs of a bulk operation.
-- moves: failed | cancelled | retryable -> available | scheduled; available -> scheduled
-- index: dlq_entries primary key; the indexes of awa.locked_jobs and awa.revive_jobs
-- bound: the given rows
-- params: the result of awa.lock_jobs_set in this transaction (null positions: not in a lane); the
--         new maximum number of attempts (null: unchanged); the seconds over which awa.spread
--         distributes the jobs from p_start on, and its other parameters; whether to include
--         available jobs; the new queue and priority (null: unchanged)
-- Returns the same as awa.revive_jobs, or filter_drift for jobs that are dead letters or in another
-- state.
-- One write gives a job its new state and its new queue, so it is never due in the old queue.
CREATE OR REPLACE FUNCTION awa.retry_locked(
    p_ids bigint[], p_lanes int[], p_seqs bigint[], p_slots smallint[], p_max_attempts int,
    p_spread_s float8, p_done bigint, p_total bigint, p_start timestamptz,
    p_available boolean DEFAULT false, p_queue text DEFAULT NULL, p_priority int DEFAULT NULL)
RETURNS SETOF awa.change_result
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
    now_ constant timestamptz := clock_timestamp();
    outside constant bigint[] := awa.outside_lanes(p_ids, p_lanes);
    in_order constant bigint[] := awa.spread_order(p_ids, p_spread_s);
    shards int;
    k record;
BEGIN
    IF p_queue IS NOT NULL THEN
        shards := coalesce(
            (SELECT m.enqueue_shards FROM awa.queue_meta m WHERE m.queue = p_queue), 1);
    END IF;
    SELECT array_agg(c) FILTER (WHERE n.is_eligible) AS changes,
           array_agg(j.job_id) FILTER (WHERE NOT n.is_eligible) AS ids,
           array_agg('filter_drift'::text) FILTER (WHERE NOT n.is_eligible) AS whys INTO k
      FROM awa.locked_jobs(outside, p_lanes, p_seqs, p_slots) j
     CROSS JOIN LATERAL (
           SELECT p_start + awa.spread(p_spread_s, p_done + width_bucket(j.job_id, in_order) - 1,
                                       p_total) AS run_at OFFSET 0) t
     CROSS JOIN LATERAL (
           SELECT j.state <> 'available' AND t.run_at <= now_ AS at_once,
                  CASE j.state WHEN 'available' THEN p_available
                       WHEN 'failed' THEN j.job_id NOT IN (SELECT q.job_id FROM awa.dlq_entries q
                                                            WHERE q.job_id = ANY (outside))
                       ELSE j.state IN ('cancelled', 'retryable') END AS is_eligible) n
     CROSS JOIN LATERAL awa.retry_of(
           j, CASE WHEN n.at_once THEN 'available' ELSE 'scheduled' END,
           CASE WHEN n.at_once THEN now_ ELSE t.run_at END, p_max_attempts, now_,
           p_queue, p_priority, shards) c;
    RETURN QUERY SELECT * FROM awa.left_alone(k.ids, k.whys)
       UNION ALL SELECT * FROM awa.revive_jobs(k.changes);
END $$;

-- Deletes ended jobs, releases their unique keys, and tells their workflows.
-- moves: failed | cancelled -> gone
-- index: finished_jobs primary key
-- bound: the given rows
CREATE OR REPLACE FUNCTION awa.delete_ended(p_ids bigint[])
RETURNS TABLE (job_id bigint, kind text, queue text, state text)
LANGUAGE sql VOLATILE SET enable_seqscan = off AS $$
    WITH deleted AS MATERIALIZED (
        DELETE FROM awa.finished_jobs f WHERE f.job_id = ANY (p_ids)
        RETURNING f.job_id, f.unique_key, f.kind, f.queue, f.state, f.parent_step,
                  CASE WHEN awa.halts_key(f.concurrency_key, f.state, f.metadata)
                       THEN f.concurrency_key END AS halted,
                  CASE WHEN f.parent_step IS NOT NULL THEN f.errors -> -1 END AS error
    ), resumed AS MATERIALIZED (
        SELECT awa.admit(pg_current_xact_id(), array_agg(g.halted))
          FROM deleted g WHERE g.halted IS NOT NULL HAVING count(*) > 0
    ), relatives AS MATERIALIZED (
        SELECT awa.forget_deleted(array_agg(g.job_id), array_agg(g.parent_step), array_agg(g.state),
                                  array_agg(g.error)) FROM deleted g HAVING count(*) > 0
    ), keys AS MATERIALIZED (
        SELECT awa.follow_keys(array_agg(g.job_id), array_agg(g.unique_key), array_agg(g.queue),
                               array_agg(g.state), array_agg('gone'::text))
          FROM deleted g WHERE g.unique_key IS NOT NULL HAVING count(*) > 0
    )
    SELECT g.job_id, g.kind, g.queue, g.state FROM deleted g LEFT JOIN keys ON true
      LEFT JOIN relatives ON true LEFT JOIN resumed ON true;
$$;
