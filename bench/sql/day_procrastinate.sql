-- Write completed jobs of Procrastinate, with the events that its triggers add.
-- params: those of day_jobs
with jobs as not materialized ($jobs), stored as (
    insert into procrastinate_jobs (id, queue_name, task_name, args, status, attempts)
    select n, queue, kind, args::jsonb, 'succeeded', 1 from jobs
), events as (
    insert into procrastinate_events (job_id, type, at)
    select n, e.type::procrastinate_job_event_type, e.at
      from jobs, lateral (values ('deferred', started_at), ('started', started_at),
                                 ('succeeded', ended_at)) e(type, at)
)
select setval(pg_get_serial_sequence('procrastinate_jobs', 'id'), %(last)s)
