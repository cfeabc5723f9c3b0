-- Retries dead letters with all their attempts.
-- moves: failed -> available | scheduled
-- index: dlq_entries and finished_jobs primary keys
-- bound: the given rows
-- params: job ids; the new queue and priority (null: unchanged); run_at (null: now). Returns the
--         same as awa.retry_jobs. Jobs whose unique key another job holds stay dead letters.
-- Locking the row of awa.finished_jobs decides between simultaneous retries and purges.
CREATE OR REPLACE FUNCTION awa.retry_dead_letters(
    p_ids bigint[], p_queue text DEFAULT NULL, p_priority int DEFAULT NULL,
    p_run_at timestamptz DEFAULT NULL)
RETURNS TABLE (job_id bigint, outcome text, holder bigint)
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off AS $$
#variable_conflict use_column
DECLARE
    ids bigint[];
BEGIN
    PERFORM awa.require_read_committed();
    ids := ARRAY(SELECT f.job_id FROM awa.finished_jobs f JOIN awa.dlq_entries d USING (job_id)
                  WHERE f.job_id = ANY (p_ids) ORDER BY f.job_id FOR UPDATE OF f);
    RETURN QUERY
    SELECT c.job_id, c.outcome, c.holder
      FROM awa.retry_letters(ids, p_queue, p_priority, coalesce(p_run_at, clock_timestamp())) c;
END $$;

-- As awa.retry_dead_letters, for jobs that the caller has locked.
-- moves: failed -> available | scheduled
-- index: dlq_entries primary key; the indexes of awa.locked_jobs and awa.revive_jobs
-- bound: the given rows
-- params: also the parameters of awa.spread, which distributes the jobs from p_run_at on
-- Returns the same as awa.revive_jobs, or filter_drift for jobs that aren't dead letters.
CREATE OR REPLACE FUNCTION awa.retry_letters(
    p_ids bigint[], p_queue text, p_priority int, p_run_at timestamptz,
    p_spread_s float8 DEFAULT NULL, p_done bigint DEFAULT 0, p_total bigint DEFAULT 1)
RETURNS SETOF awa.change_result
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
    now_ constant timestamptz := clock_timestamp();
    in_order constant bigint[] := awa.spread_order(p_ids, p_spread_s);
    shards constant int := (SELECT m.enqueue_shards FROM awa.queue_meta m WHERE m.queue = p_queue);
    k record;
BEGIN
    SELECT array_agg(c) FILTER (WHERE q.job_id = j.job_id) AS changes,
           array_agg(j.job_id) FILTER (WHERE q.job_id = j.job_id) AS ids INTO k
      FROM awa.locked_jobs(p_ids) j
      -- A full join prevents a nested loop. It adds no rows, because each dead letter has a job.
      FULL JOIN (SELECT x.* FROM awa.dlq_entries x WHERE x.job_id = ANY (p_ids)) q
        ON q.job_id = j.job_id
     CROSS JOIN LATERAL (
           SELECT p_run_at + awa.spread(p_spread_s, p_done + width_bucket(j.job_id, in_order) - 1,
                                        p_total) AS run_at, coalesce(p_queue, j.queue) AS queue,
                  coalesce(p_priority, j.priority)::smallint AS priority OFFSET 0) n
     CROSS JOIN LATERAL awa.change_of(
           j, CASE WHEN n.run_at > now_ THEN 'scheduled' ELSE 'available' END, n.run_at,
           p_attempt => 0, p_queue => n.queue, p_priority => n.priority,
           p_shard => CASE WHEN p_queue IS NOT NULL THEN j.route_shard % coalesce(shards, 1) END,
           p_metadata => CASE WHEN (n.queue, n.priority) <> (j.queue, j.priority)
               THEN awa.with_origin(j.metadata, j.queue, j.priority, n.queue, n.priority) END,
           p_expires => awa.expiry_of_retry(j.metadata, j.created_at, greatest(now_, n.run_at)),
           p_is_retry => true, p_children_at => CASE WHEN n.run_at > now_ THEN n.run_at END,
           p_before => jsonb_build_object('attempt', j.attempt, 'dlq',
                                          jsonb_build_object('reason', q.reason, 'at', q.dlq_at))
               || CASE WHEN num_nonnulls(p_queue, p_priority) = 0 THEN '{}' ELSE
                       awa.route_before(j.queue, j.priority, j.route_shard, j.metadata) END) c;
    RETURN QUERY SELECT * FROM awa.drifted(p_ids, k.ids)
       UNION ALL SELECT * FROM awa.revive_jobs(k.changes);
END $$;

-- Makes locked failed jobs dead letters.
-- moves: failed -> failed
-- index: dlq_entries primary key; the indexes of awa.locked_jobs and awa.apply_changes
-- bound: the given rows
-- Returns moved, or filter_drift for jobs that are dead letters or in another state.
CREATE OR REPLACE FUNCTION awa.make_letters(p_ids bigint[], p_reason text)
RETURNS SETOF awa.change_result
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
    k record;
BEGIN
    SELECT array_agg(c) AS changes, array_agg(j.job_id) AS ids INTO k
      FROM awa.locked_jobs(p_ids) j
     CROSS JOIN LATERAL awa.change_of(j, j.state, j.run_at,
                                      p_before => jsonb_build_object('attempt', j.attempt, 'dlq', NULL)) c
     WHERE j.state = 'failed'
       AND j.job_id NOT IN (SELECT q.job_id FROM awa.dlq_entries q WHERE q.job_id = ANY (p_ids));
    RETURN QUERY SELECT * FROM awa.drifted(p_ids, k.ids)
       UNION ALL SELECT * FROM awa.apply_changes(k.changes);
    PERFORM awa.add_letters(k.ids, array_fill(jsonb_build_object('reason', p_reason),
                                              ARRAY[coalesce(cardinality(k.ids), 0)]));
END $$;

-- Makes failed jobs dead letters.
-- params: job ids, and for each an object with `reason` and `at` (default: now)
CREATE OR REPLACE FUNCTION awa.add_letters(p_ids bigint[], p_letters jsonb[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    WITH causes AS MATERIALIZED (  -- a fingerprint takes longer than all the rest
        SELECT f.queue, f.kind, u.letter ->> 'reason' AS reason,
               left(f.errors -> -1 ->> 'error', 300) AS error,
               awa.error_fingerprint((array_agg(f.errors -> -1))[1]) AS fingerprint,
               array_agg(f.job_id) AS ids, array_agg((u.letter ->> 'at')::timestamptz) AS times
          FROM unnest(p_ids, p_letters) u(id, letter)
         CROSS JOIN LATERAL (SELECT x.* FROM awa.finished_jobs x WHERE x.job_id = u.id OFFSET 0) f
         GROUP BY 1, 2, 3, 4, f.errors -> -1 ->> 'kind'
    )
    INSERT INTO awa.dlq_entries (job_id, dlq_at, reason, queue, kind, fingerprint, error)
    SELECT u.id, coalesce(u.at, clock_timestamp()), c.reason, c.queue, c.kind, c.fingerprint,
           c.error
      FROM causes c, unnest(c.ids, c.times) u(id, at)
     ORDER BY u.id;
END $$;
