-- Returns the queues in which a claim would find something, and claims nothing. A worker checks all
-- its sleeping queues with one call, in case a notification was lost.
-- index: the indexes of awa.claim
-- bound: one claim of one job for each queue
-- params: queues, runtime (registered and alive)
-- Only a claim knows about late commits, limits and rules. One that finds something is rolled back.
CREATE OR REPLACE FUNCTION awa.queues_to_wake(p_queues text[], p_runtime uuid) RETURNS SETOF text
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    queue_ text;
BEGIN
    FOREACH queue_ IN ARRAY p_queues LOOP
        BEGIN
            PERFORM FROM awa.claim_jobs(queue_, 1, p_runtime);
            IF FOUND THEN RAISE transaction_rollback; END IF;
        EXCEPTION WHEN transaction_rollback THEN
            RETURN NEXT queue_;
        END;
    END LOOP;
END $$;
