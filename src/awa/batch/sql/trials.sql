-- The checks of a trial. The runner carries it out: see batch/request/trial.py.

-- Returns the document of a new trial, or null for null. Raises an error for an invalid one.
CREATE OR REPLACE FUNCTION awa.new_trial(p_op_kind text, p_trial jsonb) RETURNS jsonb
LANGUAGE plpgsql IMMUTABLE STRICT AS $$
DECLARE
    trial jsonb;
BEGIN
    IF jsonb_typeof(p_trial) = 'object' THEN
        trial := '{"jobs": 50, "min_success": 0.9}' || p_trial;
    END IF;
    IF (trial - 'jobs' - 'min_success' = '{}' AND awa.is_number(trial -> 'jobs', 1, 1000, true)
        AND awa.is_number(trial -> 'min_success', 0, 1, false)) IS NOT TRUE THEN
        RAISE EXCEPTION 'expected jobs from 1 to 1000 and min_success from 0 to 1, got %',
            left(p_trial::text, 200) USING ERRCODE = '22023', COLUMN = 'trial';
    ELSIF awa.kind_is(p_op_kind, 'without_runs') THEN
        RAISE EXCEPTION 'no job runs after %, so a trial has no result', p_op_kind
            USING ERRCODE = '22023', COLUMN = 'trial';
    END IF;
    RETURN trial || '{"state": "sampling"}';
END $$;
