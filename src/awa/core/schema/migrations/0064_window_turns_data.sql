-- concurrently
-- The expressions are those of awa.jobs_in_line.
CREATE INDEX deferred_jobs_in_line ON awa.deferred_jobs (concurrency_key, has_turn, (
        CASE WHEN jsonb_typeof(metadata #> '{_awa_turn,position}') = 'number'
             THEN (metadata #> '{_awa_turn,position}')::numeric ELSE job_id END))
    WHERE concurrency_key IS NOT NULL AND metadata ? '_awa_sequential'
      AND (NOT (parent_step IS NOT NULL AND run_at >= '9000-01-01Z' AND run_at < '9995-01-01Z')
           OR attempt > 0 OR metadata ? '_awa_turn');
-- Release 2.0 kept the sort key of a child that was cancelled before its turn.
UPDATE awa.finished_jobs SET run_at = run_at - 7000 * 365 * interval '24 hours'
 WHERE ctid = ANY (ARRAY(
       SELECT ctid FROM awa.finished_jobs
        WHERE parent_step IS NOT NULL AND state <> 'completed'
          AND run_at >= '9000-01-01Z' AND run_at < '9995-01-01Z' LIMIT 10000));
