-- Sends and reads signals. Receiving a signal doesn't change its row: an entry of the journal
-- refers to it by `signal_id`. signal_barriers.sql handles senders that race with a workflow's end.

-- Returns the signals that a workflow hasn't looked at yet. Only these wake it.
-- index: workflow_signals primary key, workflow_steps (workflow_id, key)
-- bound: the signals of the workflow, and its entries if it has any signal
CREATE OR REPLACE FUNCTION awa.unreceived_signals(p_workflow bigint)
RETURNS TABLE (id bigint, name text, payload json, sent_at timestamptz)
LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT signal.id, signal.name, signal.payload, signal.sent_at FROM awa.workflow_signals signal
     WHERE signal.workflow_id = p_workflow
       AND signal.id NOT IN (SELECT step.signal_id FROM awa.workflow_steps step
                              WHERE step.workflow_id = p_workflow AND step.signal_id IS NOT NULL);
END;

-- Returns the signals that a workflow can still receive, including those that it has skipped.
-- index: workflow_signals primary key, workflow_steps (workflow_id, key)
-- bound: as awa.unreceived_signals
CREATE OR REPLACE FUNCTION awa.kept_signals(p_workflow bigint)
RETURNS TABLE (id bigint, name text, payload json, sent_at timestamptz, sent_by text, classes text,
               was_skipped boolean)
LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT signal.id, signal.name, signal.payload, signal.sent_at, signal.sent_by, signal.classes,
           signal.id IN (SELECT step.signal_id FROM awa.workflow_steps step
                          WHERE step.workflow_id = p_workflow AND step.signal_id IS NOT NULL)
      FROM awa.workflow_signals signal
     WHERE signal.workflow_id = p_workflow
       AND signal.id NOT IN (SELECT step.signal_id FROM awa.workflow_steps step
                              WHERE step.workflow_id = p_workflow AND step.signal_id IS NOT NULL
                                AND (step.type = 'signal' OR step.function IS NULL));
END;

-- Stores a signal in the caller's transaction. Returns its id, or null and the reason: missing, the
-- state of an ended job, ending, or full. Until the caller commits, the workflow doesn't give up
-- waiting for this name. For a known name and idempotency key, it returns the id of the first
-- signal, even after the job's end.
-- index: the indexes of awa.find_job and awa.pass_signal_gate; workflow_signals primary key
-- bound: 10,000 signals of the job
CREATE OR REPLACE FUNCTION awa.send_signal(
    p_job_id bigint, p_name text, p_payload json, p_by text, p_idempotency_key text DEFAULT NULL,
    p_classes text DEFAULT NULL, OUT signal_id bigint, OUT refused text)
LANGUAGE plpgsql VOLATILE SECURITY DEFINER AS $$
DECLARE
    state constant text := (SELECT job.state FROM awa.find_job(p_job_id) job);
BEGIN
    IF coalesce(length(p_name), 0) NOT BETWEEN 1 AND 200 THEN
        RAISE EXCEPTION 'the name of a signal must have 1 to 200 characters, this one has %',
            coalesce(length(p_name), 0) USING ERRCODE = '22023';
    ELSIF length(p_by) NOT BETWEEN 1 AND 200 THEN
        RAISE EXCEPTION 'the name of a sender must have 1 to 200 characters, this one has %',
            length(p_by) USING ERRCODE = '22023';
    ELSIF length(p_idempotency_key) NOT BETWEEN 1 AND 200 THEN
        RAISE EXCEPTION 'an idempotency key must have 1 to 200 characters, this one has %',
            length(p_idempotency_key) USING ERRCODE = '22023';
    ELSIF octet_length(p_payload::text) > 1048576 THEN
        RAISE EXCEPTION 'a payload can have at most 1 MiB, this one has % bytes',
            octet_length(p_payload::text) USING ERRCODE = '22023';
    END IF;
    PERFORM awa.check_name('the name of a signal', p_name);
    PERFORM awa.check_name('the name of a sender', p_by);
    refused := CASE WHEN state IS NULL THEN 'missing'
                    WHEN state IN ('completed', 'failed', 'cancelled') THEN state
                    WHEN (SELECT count(*) >= 10000 FROM awa.workflow_signals signal
                           WHERE signal.workflow_id = p_job_id) THEN 'full' END;
    -- coalesce calls the function only if nothing has refused the signal yet.
    refused := coalesce(refused, awa.pass_signal_gate(p_job_id, p_name));
    IF p_idempotency_key IS NOT NULL THEN
        INSERT INTO awa.workflow_signal_keys AS signal_key (workflow_id, name, key)
        SELECT p_job_id, p_name, p_idempotency_key WHERE refused IS NULL
        ON CONFLICT DO NOTHING RETURNING signal_key.signal_id INTO signal_id;
        IF NOT FOUND THEN  -- a new statement sees the key of a sender that it has waited for
            SELECT signal_key.signal_id INTO signal_id FROM awa.workflow_signal_keys signal_key
             WHERE signal_key.workflow_id = p_job_id AND signal_key.name = p_name
               AND signal_key.key = p_idempotency_key;
            IF FOUND THEN refused := NULL; RETURN; END IF;
        END IF;
    END IF;
    IF refused IS NOT NULL THEN RETURN; END IF;
    INSERT INTO awa.workflow_signals AS signal (workflow_id, id, sent_by, name, payload, classes)
    VALUES (p_job_id, coalesce(signal_id, nextval('awa.workflow_step_ids')),
            coalesce(p_by, session_user), p_name, coalesce(p_payload, 'null'),
            left(p_classes, 1048576))
    RETURNING signal.id INTO signal_id;
    INSERT INTO awa.workflow_inbox (workflow_id) VALUES (p_job_id);
END $$;

-- As awa.send_signal, for waiting jobs that the caller has locked. They can't start meanwhile, so
-- they need no barrier.
-- index: workflow_signals primary key
-- bound: 10,000 signals of each job
CREATE OR REPLACE FUNCTION awa.signal_waiting(
    p_ids bigint[], p_name text, p_payload json, p_by text) RETURNS TABLE (id bigint, refused text)
LANGUAGE sql VOLATILE SET enable_seqscan = off AS $$
    WITH jobs AS MATERIALIZED (
        SELECT given.id, (SELECT count(*) >= 10000 FROM awa.workflow_signals signal
                           WHERE signal.workflow_id = given.id) AS is_full
          FROM unnest(p_ids) given(id)
    ), stored AS (
        INSERT INTO awa.workflow_signals (workflow_id, sent_by, name, payload)
        SELECT jobs.id, p_by, p_name, p_payload FROM jobs WHERE NOT jobs.is_full
    ), woken AS (
        INSERT INTO awa.workflow_inbox (workflow_id) SELECT jobs.id FROM jobs WHERE NOT jobs.is_full
    )
    SELECT jobs.id, CASE WHEN jobs.is_full THEN 'full' END FROM jobs;
$$;

-- Sends a signal to a workflow in the caller's transaction, and returns the signal's id. Fails if
-- there is no such job, or if it has ended.
-- index: the indexes of awa.send_signal
CREATE OR REPLACE FUNCTION awa.signal(
    job_id bigint, name text, payload json DEFAULT 'null', sent_by text DEFAULT NULL,
    idempotency_key text DEFAULT NULL) RETURNS bigint
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    sent record;
BEGIN
    SELECT * INTO sent FROM awa.send_signal(job_id, name, payload, sent_by, idempotency_key);
    IF sent.refused = 'missing' THEN
        RAISE EXCEPTION 'job % does not exist', job_id USING ERRCODE = 'P0002';
    ELSIF sent.refused = 'full' THEN
        RAISE EXCEPTION 'job % has 10000 signals, which is the limit', job_id
            USING ERRCODE = '54000';
    ELSIF sent.refused IS NOT NULL THEN
        RAISE EXCEPTION 'job % is % and receives no signals', job_id, sent.refused
            USING ERRCODE = '55000';
    END IF;
    RETURN sent.signal_id;
END $$;
