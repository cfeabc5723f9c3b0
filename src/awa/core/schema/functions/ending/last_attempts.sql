-- Cancels the jobs of last attempts that have just ended without a final outcome, and returns the
-- positions of these attempts. batch/sql/cancel_attempts.sql makes an attempt the last one.
-- moves: available | scheduled | retryable | waiting_external -> cancelled
-- index: last_attempts and batch_operation_blocks primary keys, reselected_jobs_by_job; the indexes
--        of awa.lock_waiting_set and awa.cancel_many
-- bound: the given rows
-- params: the positions of attempts that this transaction has ended
-- No other transaction sees the jobs wait. Their items become those of ordinary cancellations.
CREATE OR REPLACE FUNCTION awa.end_last_attempts(p_seqs bigint[]) RETURNS bigint[]
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    was_in_bulk constant text := current_setting('awa.in_bulk', true);
    decision record;
    waiting record;
    ids bigint[] := '{}';
BEGIN
    PERFORM set_config('awa.in_bulk', 'on', true);  -- see awa.report_failed_children
    FOR decision IN
        SELECT last.operation_id, last.reason, array_agg(last.job_id) AS ids
          FROM awa.last_attempts last WHERE last.lane_seq = ANY (p_seqs) GROUP BY 1, 2 ORDER BY 1
    LOOP
        SELECT * INTO waiting FROM awa.lock_waiting_set(decision.ids);
        CONTINUE WHEN waiting.ids = '{}';
        PERFORM awa.amend_item(decision.operation_id, result.job_id, result.before)
           FROM awa.cancel_many(waiting.ids, waiting.lanes, waiting.seqs, waiting.slots,
                                decision.reason) result;
        ids := ids || waiting.ids;
    END LOOP;
    PERFORM set_config('awa.in_bulk', coalesce(was_in_bulk, ''), true);
    -- A second cancellation during the attempt must remain the later one.
    UPDATE awa.reselected_jobs again SET at = clock_timestamp()
      FROM awa.last_attempts last
     WHERE last.lane_seq = ANY (p_seqs) AND again.job_id = ANY (ids)
       AND again.job_id = last.job_id AND again.at > last.decided_at;
    RETURN ARRAY(SELECT last.lane_seq FROM awa.last_attempts last
                  WHERE last.lane_seq = ANY (p_seqs) AND last.job_id = ANY (ids));
END $$;
