-- Gives locked jobs that have a concurrency key another limit, or removes their key.
-- moves: the moves of awa.apply_edits
-- index: the indexes of awa.locked_rows and awa.apply_edits
-- bound: the given rows
-- params: the result of awa.lock_waiting in this transaction; the limit (null: no key)
-- Returns the same as awa.apply_edits. Jobs without a key or with this limit are skipped as noop.
CREATE OR REPLACE FUNCTION awa.set_concurrency(
    p_ids bigint[], p_lanes int[], p_seqs bigint[], p_slots smallint[], p_limit smallint)
RETURNS SETOF awa.change_result
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
    outside constant bigint[] := awa.outside_lanes(p_ids, p_lanes);
BEGIN
    RETURN QUERY SELECT * FROM awa.apply_edits(ARRAY(
        SELECT e FROM awa.locked_rows(outside, p_lanes, p_seqs, p_slots) j
         CROSS JOIN LATERAL awa.edit_of(
               j, CASE WHEN j.concurrency_key IS NULL OR j.concurrency_limit = p_limit
                       THEN 'noop' END, NULL, NULL, j.unique_key,
               CASE WHEN p_limit IS NOT NULL THEN j.concurrency_key END, p_limit) e));
END $$;

-- Returns one row: the keys of a job that a preview has found, which the views of jobs lack. It is
-- inlined.
-- index: ready_entries (lane_id, lane_seq) and (job_id), deferred_jobs and finished_jobs primary
--        keys
CREATE OR REPLACE FUNCTION awa.keys_of_job(p_id bigint, p_lane int, p_seq bigint, p_slot smallint)
RETURNS TABLE (unique_key bytea, concurrency_key text, concurrency_limit smallint, metadata jsonb,
               replaced_at timestamptz)
LANGUAGE sql STABLE BEGIN ATOMIC
    (SELECT r.unique_key, r.concurrency_key, r.concurrency_limit, r.metadata, r.replaced_at
       FROM awa.ready_entries r
      WHERE p_lane IS NOT NULL AND r.slot = p_slot AND r.lane_id = p_lane AND r.lane_seq >= p_seq
        AND r.lane_seq < p_seq + 1 ORDER BY r.lane_seq)
    UNION ALL
    SELECT d.unique_key, d.concurrency_key, d.concurrency_limit, d.metadata, d.replaced_at
      FROM awa.deferred_jobs d WHERE d.job_id = p_id
    UNION ALL
    SELECT f.unique_key, f.concurrency_key, f.concurrency_limit, f.metadata, f.replaced_at
      FROM awa.finished_jobs f WHERE f.job_id = p_id
    UNION ALL
    -- A running job, whose position the views lack.
    (SELECT r.unique_key, r.concurrency_key, r.concurrency_limit, r.metadata, r.replaced_at
       FROM awa.ready_entries r WHERE r.job_id = p_id ORDER BY r.lane_seq + 0 DESC)
    LIMIT 1;
END;
