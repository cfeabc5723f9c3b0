-- What the timeline shows about the values of rules: outages, floods and exceeded limits. A trigger
-- on awa.rule_values adds the events, so the functions that change a value needn't.

-- Returns whether a job or a Celery task would expire instead of starting at this time.
CREATE OR REPLACE FUNCTION awa.is_too_late(p_metadata jsonb, p_created_at timestamptz,
                                           p_at timestamptz) RETURNS boolean
LANGUAGE sql STABLE
    RETURN awa.is_expired(p_metadata, p_created_at, p_at)
        OR (awa.iso_time(p_metadata #>> '{celery,expires}') < p_at) IS TRUE;

-- Counts the outcomes of the jobs that a breaker held for a value, or that failed during its
-- outage. `delayed` counts the jobs that have completed or still can.
-- index: rule_jobs, deferred_jobs and batch_operation_blocks primary keys, the indexes of
--        awa.job_places
-- bound: the jobs of the rule, and the value's failures
-- A waiting job that no worker would start any more counts as expired. Completed jobs lose their
-- rows after a while, so a job without a row has completed, unless an operation has deleted it.
CREATE OR REPLACE FUNCTION awa.outage_summary(p_value awa.rule_values) RETURNS jsonb
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    now_ constant timestamptz := clock_timestamp();
    deleting constant uuid[] := ARRAY(
        SELECT operation.id FROM awa.batch_operations operation
         WHERE operation.op_kind IN ('erase', 'discard', 'purge_dlq')
           AND coalesce(operation.finalized_at, now_) >= p_value.opened_at);
BEGIN
    RETURN (
        WITH affected AS MATERIALIZED (
            SELECT touched.job_id, deferred.job_id IS NOT NULL AS is_deferred,
                   awa.is_too_late(deferred.metadata, deferred.created_at, now_) AS is_too_late
              FROM (SELECT ruled.job_id FROM awa.rule_jobs ruled
                     WHERE ruled.rule_id = p_value.rule_id AND ruled.value_key = p_value.value_key
                       AND ruled.at >= p_value.opened_at
                    UNION SELECT failure.job_id
                            FROM awa.failures_of_outage(p_value) failure) touched
              LEFT JOIN LATERAL (
                   SELECT deferred.job_id, deferred.metadata, deferred.created_at
                     FROM awa.deferred_jobs deferred
                    WHERE deferred.job_id = touched.job_id OFFSET 0) deferred ON true
        ), fates AS (
            -- After a long outage most jobs are still held, and needn't be searched elsewhere.
            SELECT CASE WHEN affected.is_too_late THEN 'expired' ELSE 'waiting' END AS fate
              FROM affected WHERE affected.is_deferred
            UNION ALL
            SELECT CASE WHEN job.id IS NULL AND EXISTS (
                            SELECT FROM unnest(deleting) deletion(id),
                                        awa.item_of(deletion.id, affected.job_id) item
                             WHERE item.state = 'processed')
                        THEN 'deleted'
                        WHEN job.id IS NULL THEN 'completed'
                        WHEN job.state = 'cancelled' AND job.errors -> -1 ->> 'kind' = 'Expired'
                        THEN 'expired'
                        WHEN job.state IN ('completed', 'failed', 'cancelled') THEN job.state::text
                        WHEN awa.is_too_late(job.metadata, job.created_at,
                                 CASE job.state WHEN 'running' THEN job.attempted_at ELSE now_ END)
                        THEN 'expired' ELSE 'waiting' END
              FROM affected LEFT JOIN LATERAL awa.find_job(affected.job_id) job ON true
             WHERE NOT affected.is_deferred
        )
        SELECT '{"completed": 0, "waiting": 0, "failed": 0, "expired": 0, "cancelled": 0,
                 "deleted": 0}' || coalesce(jsonb_object_agg(by_fate.fate, by_fate.jobs), '{}')
               || jsonb_build_object('delayed', coalesce(
                      sum(by_fate.jobs) FILTER (WHERE by_fate.fate IN ('completed', 'waiting')), 0))
          FROM (SELECT fates.fate, count(*) AS jobs FROM fates GROUP BY fates.fate) by_fate);
END $$;

-- Adds each change of a value's state to the timeline. When a breaker closes, or its rule ends, the
-- event sums up the outage.
-- bound: when a breaker closes, the jobs of its rule and the value's failures
CREATE OR REPLACE FUNCTION awa.add_value_event() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    value constant awa.rule_values := coalesce(new, old);
    happened constant text := CASE
        WHEN new.state = 'open' THEN CASE tg_op WHEN 'INSERT' THEN 'opened' ELSE 'reopened' END
        WHEN new.state IS NOT NULL AND new.state NOT IN ('noisy', 'limited') THEN new.state
        WHEN awa.is_tripped(old.state) THEN 'closed'
        WHEN value.state = 'noisy' AND value.is_beside_flood IS NOT TRUE
        THEN CASE tg_op WHEN 'DELETE' THEN 'flood_ended' ELSE 'flood_began' END
        WHEN value.state = 'limited' THEN CASE tg_op WHEN 'INSERT' THEN 'limit_exceeded'
                                                     ELSE 'limit_kept' END END;
    details jsonb := jsonb_build_object('value', value.value, 'opened_at', value.opened_at);
BEGIN
    IF happened IS NULL OR (new.state, new.is_beside_flood)
                           IS NOT DISTINCT FROM (old.state, old.is_beside_flood) THEN
        RETURN NULL;
    END IF;
    IF happened = 'closed' THEN
        details := details || awa.outage_summary(value)
                           || jsonb_build_object('closed_at', clock_timestamp());
    END IF;
    PERFORM awa.add_selection_event(
                'rule.' || happened, rule.id, rule.filter, rule.spec,
                details || jsonb_build_object('rule_action', rule.action),
                (SELECT 'runtime ' || lease.holder FROM awa.leases lease
                  WHERE lease.name = 'maintenance' AND rule.ended_at IS NULL), NULL)
       FROM awa.rules rule WHERE rule.id = value.rule_id;
    RETURN NULL;
END $$;

CREATE OR REPLACE TRIGGER timeline AFTER INSERT OR UPDATE OF state, is_beside_flood OR DELETE
    ON awa.rule_values FOR EACH ROW EXECUTE FUNCTION awa.add_value_event();
