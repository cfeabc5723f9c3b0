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
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off SET jit = off AS $$
#variable_conflict use_column
DECLARE
    ids bigint[];
BEGIN
    PERFORM awa.require_read_committed();
    ids := ARRAY(SELECT f.job_id FROM awa.finished_jobs f JOIN awa.dlq_entries d USING (job_id)
                  WHERE f.job_id = ANY (p_ids) ORDER BY f.job_id FOR UPDATE OF f);
    RETURN QUERY
    SELECT c.job_id, c.outcome, c.holder
      FROM awa.change_jobs(ids, NULL, NULL, NULL, ARRAY[awa.letter_retry(
               p_queue, p_priority, coalesce(p_run_at, clock_timestamp()))]) c;
END $$;

-- Returns the changes with which awa.change_jobs retries a dead letter.
CREATE OR REPLACE FUNCTION awa.letter_retry(p_queue text, p_priority int, p_run_at timestamptz)
RETURNS jsonb LANGUAGE sql VOLATILE
    RETURN jsonb_strip_nulls(jsonb_build_object(
        'state', CASE WHEN p_run_at > clock_timestamp() THEN 'scheduled' ELSE 'available' END,
        'attempt', 0, 'run_at', p_run_at, 'queue', p_queue, 'priority', p_priority));

-- Returns the old values that awa.change_jobs adds to `before` for a job that becomes a dead letter
-- (dlq is null) or stops being one.
CREATE OR REPLACE FUNCTION awa.before_letter(
    p_changes jsonb, p_attempt int, p_queue text, p_priority int, p_shard int, p_metadata jsonb)
RETURNS jsonb LANGUAGE sql STABLE
    RETURN jsonb_build_object('attempt', p_attempt)
        || CASE WHEN p_changes -> 'dlq' <> 'null' THEN '{"dlq": null}'::jsonb ELSE '{}' END
        || CASE WHEN p_changes ?| '{queue,priority}' THEN jsonb_build_object(
                    'queue', p_queue, 'priority', p_priority, 'shard', p_shard,
                    'metadata', coalesce(awa.origin_stamps(p_metadata), '{}')) ELSE '{}' END;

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
