-- Returns the children of a step that count as failed, with their last error.
-- index: finished_jobs_failed_children
-- bound: the failed and cancelled children of the step
-- params: the step, the time
CREATE OR REPLACE FUNCTION awa.failed_children(p_step bigint, p_now timestamptz)
RETURNS TABLE (job_id bigint, state text, error jsonb)
LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT f.job_id, f.state, f.errors -> -1 FROM awa.finished_jobs f
     WHERE f.parent_step = p_step AND f.state <> 'completed';
END;

-- Workers, operators, rules, callbacks and the leader all end jobs. One trigger covers them.
CREATE OR REPLACE FUNCTION awa.report_failed_children() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    IF EXISTS (SELECT FROM ended e WHERE e.parent_step IS NOT NULL) THEN
        INSERT INTO awa.workflow_inbox (workflow_id, step_id)
        SELECT s.workflow_id, k.parent_step
          FROM (SELECT DISTINCT e.parent_step FROM ended e WHERE e.state <> 'completed') k
         CROSS JOIN LATERAL (SELECT x.workflow_id FROM awa.workflow_steps x
                              WHERE x.id = k.parent_step OFFSET 0) s;
    END IF;
    RETURN NULL;
END $$;

CREATE OR REPLACE TRIGGER report_failed_children AFTER INSERT ON awa.finished_jobs
    REFERENCING NEW TABLE AS ended FOR EACH STATEMENT EXECUTE FUNCTION awa.report_failed_children();
