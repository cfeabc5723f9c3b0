-- Returns the operations that hold jobs of a queue (null: of any queue) and run at full speed, or
-- null. Sweeps leave their jobs in the lanes: parking a job costs more than changing it, and the
-- operation would then have to write it again.
-- index: the partial index of rules, batch_operations primary key, batch_operation_holds
--        (released_at IS NULL)
-- bound: the active rules
CREATE OR REPLACE FUNCTION awa.holds_at_full_speed(p_queue text, OUT ids uuid[])
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    -- Without a step for this long, the operation has lost its leader or its turn, or is stuck.
    step_max_s constant float8 := 1;
    now_ constant timestamptz := clock_timestamp();
BEGIN
    SELECT array_agg(operation.id) INTO ids
      FROM awa.active_rules rule
     CROSS JOIN LATERAL (SELECT * FROM awa.batch_operations stored
                          WHERE stored.id = rule.id OFFSET 0) operation
     WHERE rule.guards_up_to IS NOT NULL
       AND (p_queue = ANY (rule.queues)) IS NOT FALSE
       AND operation.state IN ('scanning', 'running')
       AND operation.max_rows_per_second IS NULL
       AND operation.throttle IS NULL
       AND operation.waits_for IS NULL
       AND (operation.wait_until > now_) IS NOT TRUE
       AND (operation.trial ->> 'state' IN ('passed', 'overridden')) IS NOT FALSE
       AND abs(extract(epoch FROM now_ - operation.updated_at)) < step_max_s
       AND NOT EXISTS (SELECT FROM awa.batch_operation_holds switch
                        WHERE switch.released_at IS NULL);
END $$;
