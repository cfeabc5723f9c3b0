-- Returns the kinds of jobs that workers returned because they didn't know the kind, with how many
-- of the queue's workers know it now. If the first job was returned for an unknown argument, only
-- the workers that have started since count.
-- index: deferred_jobs (queue, kind, job_id) of these jobs; runtimes is small
-- bound: p_limit kinds, and a few jobs of each
CREATE OR REPLACE FUNCTION awa.unknown_kinds(p_limit int)
RETURNS TABLE (queue text, kind text, workers int, knowing int)
LANGUAGE sql VOLATILE SET enable_seqscan = off AS $$
    WITH RECURSIVE queue_kinds AS (
        (SELECT d.queue, d.kind FROM awa.deferred_jobs d WHERE d.unknown_until = d.run_at
          ORDER BY d.queue, d.kind LIMIT 1)
        UNION ALL
        -- Skip to the next kind in the index, without reading all jobs of this kind.
        SELECT n.queue, n.kind FROM queue_kinds f CROSS JOIN LATERAL (
            SELECT d.queue, d.kind FROM awa.deferred_jobs d
             WHERE d.unknown_until = d.run_at AND (d.queue, d.kind) > (f.queue, f.kind)
             ORDER BY d.queue, d.kind LIMIT 1) n
    )
    SELECT f.queue, f.kind, count(r.id)::int,
           (count(r.id) FILTER (WHERE f.kind = ANY (r.kinds) AND r.started_at > j.after))::int
      FROM (SELECT * FROM queue_kinds LIMIT p_limit) f
     CROSS JOIN LATERAL (
           SELECT CASE WHEN d.errors -> -1 ? 'arguments' THEN d.deferred_at ELSE '-infinity' END
             FROM awa.deferred_jobs d
            WHERE d.queue = f.queue AND d.kind = f.kind AND d.unknown_until = d.run_at
            ORDER BY d.job_id LIMIT 1) j(after)
      LEFT JOIN awa.runtimes r ON r.state = 'alive' AND awa.would_claim(r, f.queue, f.kind)
     GROUP BY f.queue, f.kind;
$$;

-- Promotes jobs of previously unknown kinds that a worker can now run. Returns their number.
-- moves: scheduled -> available
-- index: deferred_jobs (queue, kind, job_id) of these jobs
-- bound: p_limit jobs, and as many kinds; locked rows are left for the next call
CREATE OR REPLACE FUNCTION awa.promote_known(p_limit int) RETURNS int
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off AS $$
DECLARE
    own_txid xid8;
    ids bigint[];
    queues text[];
BEGIN
    PERFORM awa.require_read_committed();
    SELECT array_agg(k.job_id), array_agg(DISTINCT k.queue) INTO ids, queues
      FROM (SELECT d.job_id, d.queue
              FROM awa.unknown_kinds(p_limit) u
             CROSS JOIN LATERAL (
                   SELECT w.job_id, w.queue FROM awa.deferred_jobs w
                    WHERE w.queue = u.queue AND w.kind = u.kind AND w.unknown_until = w.run_at
                    ORDER BY w.job_id LIMIT p_limit FOR UPDATE SKIP LOCKED) d
             WHERE u.knowing > 0 LIMIT p_limit) k;
    IF ids IS NULL THEN RETURN 0; END IF;
    own_txid := pg_current_xact_id();
    -- These jobs become due now.
    UPDATE awa.deferred_jobs d SET run_at = clock_timestamp() WHERE d.job_id = ANY (ids);
    PERFORM awa.make_ready(own_txid, ids);
    PERFORM awa.announce_jobs(q) FROM unnest(queues) q;
    RETURN cardinality(ids);
END $$;

-- Puts jobs of these kinds back into their lanes, after workers of another application have
-- returned them, and returns their number. A claim for these kinds takes them in the same
-- transaction.
-- moves: scheduled -> available
-- index: deferred_jobs (queue, kind, job_id) of these jobs
-- bound: p_limit jobs; locked rows are left for the next call
-- A worker that serves all queues gets no notification. So after awa.promote_known, an idle worker
-- that names the queue would always be quicker, and return the jobs again.
CREATE OR REPLACE FUNCTION awa.take_back_returned(p_queue text, p_kinds text[], p_limit int)
RETURNS int
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    ids constant bigint[] := ARRAY(
        SELECT job.job_id
          FROM (SELECT d.job_id, d.errors FROM awa.deferred_jobs d
                 WHERE d.queue = p_queue AND d.kind = ANY (p_kinds) AND d.unknown_until = d.run_at
                 ORDER BY d.kind, d.job_id LIMIT p_limit FOR UPDATE SKIP LOCKED) job
         WHERE NOT job.errors -> -1 ? 'arguments');  -- which the caller may not know either
BEGIN
    IF ids <> '{}' THEN
        UPDATE awa.deferred_jobs d SET run_at = clock_timestamp() WHERE d.job_id = ANY (ids);
        PERFORM awa.make_ready(pg_current_xact_id(), ids);
    END IF;
    RETURN cardinality(ids);
END $$;
