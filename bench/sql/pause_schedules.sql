-- Pauses or resumes the schedules of the benchmark, without any check or event.
UPDATE awa.cron_jobs
   SET paused_at = CASE WHEN %(paused)s THEN now() END,
       paused_by = CASE WHEN %(paused)s THEN 'bench' END
 WHERE options ->> 'kind' = 'report'
