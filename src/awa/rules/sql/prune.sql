-- Keeps awa.rule_jobs from growing for as long as a rule is active. The counts of deleted records
-- move to awa.rule_totals.

-- Deletes the records of jobs that an active rule no longer needs, and keeps their counts. Returns
-- how many it has deleted, and the job id after which to continue (null: the end was reached).
-- index: rule_jobs and deferred_jobs primary keys, the indexes of awa.job_places
-- bound: p_limit records
-- params: the rule; the last job id of the previous page; limit; how long and how many records of
--         completed jobs are kept, to be shown with the rule
-- The records of other jobs stay while the jobs exist, because claims and undos read them. The lock
-- keeps awa.close_rule from copying the records while they are deleted.
CREATE OR REPLACE FUNCTION awa.prune_rule_jobs(p_rule uuid, p_after bigint, p_limit int,
                                               p_keep_s float8, p_keep_jobs int,
                                               OUT deleted int, OUT last_id bigint)
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
    ids bigint[];
    shown_above bigint;
BEGIN
    deleted := 0;
    PERFORM FROM awa.rules rule
      WHERE rule.id = p_rule AND rule.ended_at IS NULL FOR KEY SHARE SKIP LOCKED;
    IF NOT FOUND THEN RETURN; END IF;
    SELECT CASE WHEN count(*) = p_limit THEN max(page.job_id) END,
           array_agg(page.job_id) FILTER (WHERE NOT EXISTS (
               SELECT FROM awa.deferred_jobs deferred WHERE deferred.job_id = page.job_id OFFSET 0)
           -- A breaker counts them when it closes.
           AND NOT EXISTS (SELECT FROM awa.rule_values tracked
                            WHERE tracked.rule_id = p_rule AND tracked.value_key = page.value_key
                              AND awa.is_tripped(tracked.state) OFFSET 0))
      INTO last_id, ids
      FROM (SELECT ruled.job_id, ruled.value_key FROM awa.rule_jobs ruled
             WHERE ruled.rule_id = p_rule AND ruled.job_id > p_after
             ORDER BY ruled.job_id LIMIT p_limit) page;
    IF ids IS NULL THEN RETURN; END IF;
    -- The p_keep_jobs records with the highest ids lie above this one.
    shown_above := coalesce((SELECT ruled.job_id FROM awa.rule_jobs ruled
                              WHERE ruled.rule_id = p_rule
                              ORDER BY ruled.job_id DESC OFFSET p_keep_jobs LIMIT 1), 0);
    WITH jobs AS MATERIALIZED (
        SELECT job.id, job.state FROM awa.job_places job WHERE job.id = ANY (ids)
    ), old AS MATERIALIZED (
        SELECT ruled.ctid FROM awa.rule_jobs ruled
         WHERE ruled.rule_id = p_rule AND ruled.job_id = ANY (ids)
           AND ruled.job_id NOT IN (SELECT jobs.id FROM jobs WHERE jobs.state <> 'completed')
           AND (ruled.job_id NOT IN (SELECT jobs.id FROM jobs) OR ruled.job_id <= shown_above
                OR ruled.at < now() - make_interval(secs => p_keep_s))
           FOR UPDATE OF ruled SKIP LOCKED
    ), pruned AS (
        DELETE FROM awa.rule_jobs ruled WHERE ruled.ctid = ANY (ARRAY(
            SELECT outdated.ctid FROM old outdated))
        RETURNING ruled.outcome, ruled.problem
    ), counted AS (
        INSERT INTO awa.rule_totals AS totals (rule_id, affected, unevaluated, conflicts)
        SELECT p_rule, count(*) FILTER (WHERE pruned.outcome <> 'left_alone'),
               count(*) FILTER (WHERE pruned.problem = 'unevaluated'),
               count(*) FILTER (WHERE pruned.problem = 'unique_conflict')
          FROM pruned HAVING count(*) > 0
        ON CONFLICT (rule_id) DO UPDATE
           SET affected = totals.affected + excluded.affected,
               unevaluated = totals.unevaluated + excluded.unevaluated,
               conflicts = totals.conflicts + excluded.conflicts
    )
    SELECT count(*) INTO deleted FROM pruned;
END $$;
