-- An asynchronous failover can keep a workflow's claim, and lose entries that its attempt has
-- recorded since. If the attempt went on, it would wait for a child that doesn't exist, or complete
-- without the writes of a step. So whenever it records entries or ends, it names what it relies on.

-- Returns the claim numbers of these attempts, with 0 for each that relies on a lost entry or
-- signal. No claim has that number, so the attempt counts as not owned, and can change nothing.
-- index: workflow_steps (workflow_id, key), workflow_signals primary key
-- bound: the given keys and signals
-- params: for each attempt, its claim number, and an object with its `workflow_id`, the `keys` of
--         entries, and `signal_ids`; each field is optional
CREATE OR REPLACE FUNCTION awa.void_if_steps_lost(p_claim_nos bigint[], p_relies_on jsonb)
RETURNS bigint[]
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
BEGIN
    -- Scalar subqueries instead of NOT EXISTS, because a join could read the whole journal.
    RETURN ARRAY(
        SELECT CASE WHEN EXISTS (
                         SELECT FROM unnest(attempt.keys) needed(key)
                          WHERE (SELECT true FROM awa.workflow_steps step
                                  WHERE step.workflow_id = attempt.workflow_id
                                    AND step.key = needed.key) IS NULL)
                      OR EXISTS (
                         SELECT FROM unnest(attempt.signal_ids) needed(id)
                          WHERE (SELECT true FROM awa.workflow_signals signal
                                  WHERE signal.workflow_id = attempt.workflow_id
                                    AND signal.id = needed.id) IS NULL)
                    THEN 0
                    ELSE attempt.claim_no END
          FROM ROWS FROM (unnest(p_claim_nos), jsonb_to_recordset(p_relies_on) AS (
                   workflow_id bigint, keys text[], signal_ids bigint[])) attempt(claim_no));
END $$;
