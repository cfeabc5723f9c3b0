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
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
DECLARE
    ids bigint[];
    shown_above bigint;
BEGIN
    deleted := 0;
    PERFORM FROM awa.rules r WHERE r.id = p_rule AND r.ended_at IS NULL FOR KEY SHARE SKIP LOCKED;
    IF NOT FOUND THEN RETURN; END IF;
    SELECT CASE WHEN count(*) = p_limit THEN max(c.job_id) END,
           array_agg(c.job_id) FILTER (WHERE NOT EXISTS (
               SELECT FROM awa.deferred_jobs d WHERE d.job_id = c.job_id OFFSET 0)
           -- A breaker counts them when it closes.
           AND NOT EXISTS (SELECT FROM awa.rule_values v
                            WHERE v.rule_id = p_rule AND v.value_key = c.value_key
                              AND awa.is_tripped(v.state) OFFSET 0))
      INTO last_id, ids
      FROM (SELECT k.job_id, k.value_key FROM awa.rule_jobs k
             WHERE k.rule_id = p_rule AND k.job_id > p_after
             ORDER BY k.job_id LIMIT p_limit) c;
    IF ids IS NULL THEN RETURN; END IF;
    shown_above := coalesce((SELECT k.job_id FROM awa.rule_jobs k WHERE k.rule_id = p_rule
                              ORDER BY k.job_id DESC OFFSET p_keep_jobs LIMIT 1), 0);
    WITH jobs AS MATERIALIZED (
        SELECT j.id, j.state FROM awa.job_places j WHERE j.id = ANY (ids)
    ), old AS MATERIALIZED (
        SELECT c.ctid FROM awa.rule_jobs c
         WHERE c.rule_id = p_rule AND c.job_id = ANY (ids)
           AND c.job_id NOT IN (SELECT j.id FROM jobs j WHERE j.state <> 'completed')
           AND (c.job_id NOT IN (SELECT j.id FROM jobs j) OR c.job_id <= shown_above
                OR c.at < now() - make_interval(secs => p_keep_s))
           FOR UPDATE OF c SKIP LOCKED
    ), pruned AS (
        DELETE FROM awa.rule_jobs c WHERE c.ctid = ANY (ARRAY(SELECT o.ctid FROM old o))
        RETURNING c.outcome, c.problem
    ), counted AS (
        INSERT INTO awa.rule_totals AS t (rule_id, affected, unevaluated, conflicts)
        SELECT p_rule, count(*) FILTER (WHERE g.outcome <> 'left_alone'),
               count(*) FILTER (WHERE g.problem = 'unevaluated'),
               count(*) FILTER (WHERE g.problem = 'unique_conflict')
          FROM pruned g HAVING count(*) > 0
        ON CONFLICT (rule_id) DO UPDATE
           SET affected = t.affected + excluded.affected,
               unevaluated = t.unevaluated + excluded.unevaluated,
               conflicts = t.conflicts + excluded.conflicts
    )
    SELECT count(*) INTO deleted FROM pruned;
END $$;
