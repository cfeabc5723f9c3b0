-- A job that runs during its bulk cancellation may finish its attempt, but gets no other. A row in
-- awa.last_attempts says so, and awa.end_last_attempts cancels the job if it would wait again.
--
-- The job's item stays pending for three passes, which is 1.4 s, so that a short attempt is counted
-- by its real result. After that, it counts as processed and as `still_running`, and has
-- `may_finish` in `before`.

-- Locks the open attempts of these jobs, so that none ends before this transaction does.
-- index: the indexes of awa.running_attempts and awa.lock_claims
-- bound: the given rows
CREATE OR REPLACE FUNCTION awa.lock_attempts(p_ids bigint[])
RETURNS TABLE (job_id bigint, lane_seq bigint)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    found_open record;
BEGIN
    IF cardinality(p_ids) = 0 THEN RETURN; END IF;
    PERFORM awa.begin_ring_read();
    SELECT array_agg(open.job_id) AS ids, array_agg(open.lane_id) AS lanes,
           array_agg(open.claim_no) AS claim_nos, array_agg(open.lane_seq) AS seqs
      INTO found_open FROM awa.running_attempts(p_ids) open;
    IF found_open.ids IS NULL THEN RETURN; END IF;
    PERFORM awa.lock_claims(found_open.lanes, found_open.claim_nos, found_open.seqs);
    -- A new statement, so that it sees the attempts that ended before the locks were granted.
    RETURN QUERY SELECT open.job_id, open.lane_seq FROM awa.running_attempts(found_open.ids) open
                  WHERE open.lane_seq = ANY (found_open.seqs);
END $$;

-- Returns the given jobs that are in their last attempt, with the operation that has decided so.
-- index: last_attempts_by_job; the indexes of awa.running_attempts
-- bound: the given rows
CREATE OR REPLACE FUNCTION awa.in_last_attempt(p_ids bigint[]) RETURNS SETOF awa.last_attempts
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    RETURN QUERY
    SELECT last.* FROM awa.last_attempts last
     WHERE last.job_id = ANY (p_ids)
       AND EXISTS (SELECT FROM awa.running_attempts(ARRAY[last.job_id]) open
                    WHERE open.lane_seq = last.lane_seq);
END $$;

-- Returns the results for those pending items of a cancellation whose job has had a last attempt
-- and is cancelled, or is still in it and isn't waited for. It counts the latter.
-- index: last_attempts_by_job, batch_operation_blocks primary key
-- bound: the given rows
-- params: the locked operation; jobs; the positions of the locked attempts not to wait for
CREATE OR REPLACE FUNCTION awa.results_of_last_attempts(
    p_operation uuid, p_ids bigint[], p_open_seqs bigint[])
RETURNS SETOF awa.change_result
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    RETURN QUERY
    WITH settled AS MATERIALIZED (
        SELECT DISTINCT item.job_id, item.before
          FROM awa.last_attempts last
         CROSS JOIN awa.item_of(p_operation, last.job_id) item
         WHERE last.job_id = ANY (p_ids) AND last.operation_id = p_operation
           AND item.state = 'pending'
           AND (item.before IS NOT NULL OR last.lane_seq = ANY (p_open_seqs))
    ), counted AS (
        UPDATE awa.batch_operations operation
           SET still_running = operation.still_running
                               + (SELECT count(*) FROM settled WHERE before IS NULL)
         WHERE operation.id = p_operation AND EXISTS (SELECT FROM settled WHERE before IS NULL)
    )
    SELECT result.*
      FROM settled, awa.moved(settled.job_id, coalesce(
               settled.before, '{"state": "running", "may_finish": true}')) result;
END $$;

-- Makes the open attempts of a chunk's jobs their last ones. Returns a result for each job that is
-- running, or that was cancelled after such an attempt. The outcome `locked` keeps an item pending.
-- index: the indexes of the functions that it calls
-- bound: the given rows
-- params: the locked operation; the jobs that the chunk couldn't lock as waiting; those of them
--         that run and still match; a reason for the jobs' errors, or null
CREATE OR REPLACE FUNCTION awa.cancel_after_attempts(
    p_operation uuid, p_ids bigint[], p_running bigint[], p_reason text)
RETURNS SETOF awa.change_result
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
    waits_max_passes constant int := 3;
    pass int;
    open record;
    decided_ids bigint[];
    of_others bigint[];
    results awa.change_result[];
BEGIN
    IF cardinality(p_ids) = 0 THEN RETURN; END IF;
    SELECT array_agg(locked.job_id) AS ids, array_agg(locked.lane_seq) AS seqs INTO open
      FROM awa.lock_attempts(p_running) locked;
    PERFORM awa.pause_point('last_attempts.after_locks');
    WITH decided AS (
        INSERT INTO awa.last_attempts (lane_seq, job_id, operation_id, reason)
        SELECT unnest(open.seqs), unnest(open.ids), p_operation, p_reason
        ON CONFLICT DO NOTHING
        RETURNING job_id
    )
    SELECT array_agg(job_id) INTO decided_ids FROM decided;
    PERFORM awa.separate_items(p_operation, decided_ids);
    of_others := ARRAY(SELECT last.job_id FROM awa.last_attempts last
                        WHERE last.lane_seq = ANY (open.seqs) AND last.operation_id <> p_operation);
    pass := (SELECT own.cursor ->> 'pass' FROM awa.batch_operations own WHERE own.id = p_operation);
    results := ARRAY(SELECT result FROM awa.results_of_last_attempts(
        p_operation, p_ids, CASE WHEN pass > waits_max_passes THEN open.seqs END) result);
    p_ids := ARRAY(SELECT unnest(p_ids) EXCEPT SELECT job_id FROM unnest(results));
    PERFORM awa.reselect_jobs(p_operation, p_ids);
    RETURN QUERY
    SELECT * FROM unnest(results)
    UNION ALL
    SELECT result.*
      FROM unnest(p_running) job(id),
           awa.not_moved(job.id, CASE WHEN job.id = ANY (of_others) THEN 'cancelled'
                                      ELSE 'locked' END) result
     WHERE job.id = ANY (p_ids);
END $$;

-- Records the pending items with a last attempt of an operation that ends early, so that it counts
-- them and can be undone.
-- moves: items pending -> processed
-- index: batch_operation_blocks primary key; the indexes of the functions that it calls
-- bound: last_attempts
-- params: the locked operation
CREATE OR REPLACE FUNCTION awa.settle_last_attempts(p_operation uuid) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    ids constant bigint[] := ARRAY(SELECT last.job_id FROM awa.last_attempts last
                                    WHERE last.operation_id = p_operation);
    seqs constant bigint[] := ARRAY(SELECT locked.lane_seq FROM awa.lock_attempts(ids) locked);
    results constant awa.new_item[] := ARRAY(
        SELECT awa.settled_item(job_id, 'processed', p_before => before)
          FROM awa.results_of_last_attempts(p_operation, ids, seqs));
BEGIN
    IF cardinality(results) = 0 THEN RETURN; END IF;
    PERFORM awa.record_results(p_operation, results);
    UPDATE awa.batch_operations operation SET processed = operation.processed + cardinality(results)
     WHERE operation.id = p_operation;
END $$;

-- Returns null if an undo can lift the decision about a job's last attempt, and otherwise why not.
-- An undo and its preview both use it.
-- index: the indexes of awa.in_last_attempt and awa.repeated_cancellations
CREATE OR REPLACE FUNCTION awa.why_attempt_stays_last(p_operation uuid, p_id bigint) RETURNS text
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    decided_at constant timestamptz := (SELECT last.decided_at
                                          FROM awa.in_last_attempt(ARRAY[p_id]) last
                                         WHERE last.operation_id = p_operation);
BEGIN
    RETURN CASE WHEN decided_at IS NULL THEN 'not_waiting'
                WHEN EXISTS (SELECT FROM awa.repeated_cancellations() again
                              WHERE again.job_id = p_id AND again.at > decided_at)
                THEN 'cancelled_again' END;
END $$;

-- Lets jobs in their last attempt have others again. Returns a result for each of these jobs, and
-- `locked` for those that were cancelled after the chunk of the undo had taken its locks.
-- index: last_attempts_by_job, finished_jobs primary key; the indexes of awa.lock_attempts
-- bound: the given rows
-- params: the operation to undo, and the jobs that the chunk couldn't lock
CREATE OR REPLACE FUNCTION awa.undo_last_attempts(p_operation uuid, p_ids bigint[])
RETURNS SETOF awa.change_result
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
    ids constant bigint[] := ARRAY(SELECT DISTINCT last.job_id FROM awa.last_attempts last
                                    WHERE last.job_id = ANY (p_ids)
                                      AND last.operation_id = p_operation);
    open_ids constant bigint[] := ARRAY(SELECT locked.job_id FROM awa.lock_attempts(ids) locked);
    job record;
BEGIN
    RETURN QUERY
    SELECT result.* FROM awa.finished_jobs ended, awa.not_moved(ended.job_id, 'locked') result
     WHERE ended.job_id = ANY (ids) AND ended.job_id <> ALL (open_ids);
    FOR job IN
        SELECT id, awa.why_attempt_stays_last(p_operation, id) AS why FROM unnest(open_ids) id
    LOOP
        IF job.why IS NULL THEN
            DELETE FROM awa.last_attempts last
             WHERE last.job_id = job.id AND last.operation_id = p_operation;
            RETURN QUERY SELECT * FROM awa.moved(job.id, '{"state": "running"}');
        ELSIF job.why = 'cancelled_again' THEN
            RETURN QUERY SELECT * FROM awa.not_moved(job.id, job.why, awa.who_reselected(job.id));
        END IF;
    END LOOP;
END $$;

-- Deletes the rows of ended attempts whose operation has ended too.
-- bound: last_attempts
CREATE OR REPLACE FUNCTION awa.forget_last_attempts() RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    DELETE FROM awa.last_attempts last
     WHERE NOT EXISTS (SELECT FROM awa.batch_operations active
                        WHERE active.finalized_at IS NULL
                          AND last.operation_id IN (active.id, active.undo_of))
       AND NOT EXISTS (SELECT FROM awa.running_attempts(ARRAY[last.job_id]) open
                        WHERE open.lane_seq = last.lane_seq);
END $$;
