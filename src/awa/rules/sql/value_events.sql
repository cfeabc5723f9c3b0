-- Returns whether a job or a Celery task would expire instead of starting at this time.
CREATE OR REPLACE FUNCTION awa.is_too_late(p_metadata jsonb, p_created_at timestamptz,
                                           p_at timestamptz) RETURNS boolean
LANGUAGE sql STABLE
    RETURN awa.is_expired(p_metadata, p_created_at, p_at)
        OR (awa.iso_time(p_metadata #>> '{celery,expires}') < p_at) IS TRUE;

-- Counts the outcomes of the jobs that a breaker held for a value, or that failed during its
-- outage. `delayed` counts the jobs that have completed or still can.
-- index: rule_jobs, deferred_jobs and batch_operation_items primary keys, the indexes of
--        awa.job_places
-- bound: the jobs of the rule, and the value's failures
-- A waiting job that no worker would start any more counts as expired. Completed jobs lose their
-- rows after a while, so a job without a row has completed, unless an operation has deleted it.
CREATE OR REPLACE FUNCTION awa.outage_summary(p_value awa.rule_values) RETURNS jsonb
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    now_ constant timestamptz := clock_timestamp();
    deleting constant uuid[] := ARRAY(
        SELECT o.id FROM awa.batch_operations o
         WHERE o.op_kind IN ('erase', 'discard', 'purge_dlq')
           AND coalesce(o.finalized_at, now_) >= p_value.opened_at);
BEGIN
    RETURN (
        WITH affected AS MATERIALIZED (
            SELECT k.job_id, d.job_id IS NOT NULL AS is_deferred,
                   awa.is_too_late(d.metadata, d.created_at, now_) AS is_too_late
              FROM (SELECT c.job_id FROM awa.rule_jobs c
                     WHERE c.rule_id = p_value.rule_id AND c.value_key = p_value.value_key
                       AND c.at >= p_value.opened_at
                    UNION SELECT f.job_id FROM awa.failures_of_outage(p_value) f) k
              LEFT JOIN LATERAL (SELECT x.job_id, x.metadata, x.created_at FROM awa.deferred_jobs x
                                  WHERE x.job_id = k.job_id OFFSET 0) d ON true
        ), fates AS (
            -- After a long outage most jobs are still held, and needn't be searched elsewhere.
            SELECT CASE WHEN a.is_too_late THEN 'expired' ELSE 'waiting' END AS fate
              FROM affected a WHERE a.is_deferred
            UNION ALL
            SELECT CASE WHEN j.id IS NULL AND EXISTS (
                            SELECT FROM awa.batch_operation_items i
                             WHERE i.operation_id = ANY (deleting) AND i.job_id = a.job_id
                               AND i.state = 'processed')
                        THEN 'deleted'
                        WHEN j.id IS NULL THEN 'completed'
                        WHEN j.state = 'cancelled' AND j.errors -> -1 ->> 'kind' = 'Expired'
                        THEN 'expired'
                        WHEN j.state IN ('completed', 'failed', 'cancelled') THEN j.state::text
                        WHEN awa.is_too_late(j.metadata, j.created_at,
                                 CASE j.state WHEN 'running' THEN j.attempted_at ELSE now_ END)
                        THEN 'expired' ELSE 'waiting' END
              FROM affected a LEFT JOIN LATERAL awa.find_job(a.job_id) j ON true
             WHERE NOT a.is_deferred
        )
        SELECT '{"completed": 0, "waiting": 0, "failed": 0, "expired": 0, "cancelled": 0,
                 "deleted": 0}' || coalesce(jsonb_object_agg(k.fate, k.jobs), '{}')
               || jsonb_build_object('delayed', coalesce(
                      sum(k.jobs) FILTER (WHERE k.fate IN ('completed', 'waiting')), 0))
          FROM (SELECT f.fate, count(*) AS jobs FROM fates f GROUP BY f.fate) k);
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
        WHEN value.state = 'noisy' THEN CASE tg_op WHEN 'INSERT' THEN 'flood_began'
                                                   ELSE 'flood_ended' END
        WHEN value.state = 'limited' THEN CASE tg_op WHEN 'INSERT' THEN 'limit_exceeded'
                                                     ELSE 'limit_kept' END END;
    details jsonb := jsonb_build_object('value', value.value, 'opened_at', value.opened_at);
BEGIN
    IF happened IS NULL OR new.state = old.state THEN RETURN NULL; END IF;
    IF happened = 'closed' THEN
        details := details || awa.outage_summary(value)
                           || jsonb_build_object('closed_at', clock_timestamp());
    END IF;
    PERFORM awa.add_selection_event(
                'rule.' || happened, r.id, r.filter, r.spec,
                details || jsonb_build_object('rule_action', r.action),
                (SELECT 'runtime ' || l.holder FROM awa.leases l
                  WHERE l.name = 'maintenance' AND r.ended_at IS NULL), NULL)
       FROM awa.rules r WHERE r.id = value.rule_id;
    RETURN NULL;
END $$;

CREATE OR REPLACE TRIGGER timeline AFTER INSERT OR UPDATE OF state OR DELETE ON awa.rule_values
    FOR EACH ROW EXECUTE FUNCTION awa.add_value_event();
