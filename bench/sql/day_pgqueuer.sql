-- Write the log of PgQueuer's completed jobs, and the statistics that its workers derive from it.
-- params: those of day_jobs
with logged as (
    insert into pgqueuer_log (created, job_id, status, priority, entrypoint, aggregated)
    select e.at, n, e.status::pgqueuer_status, 0, queue, true
      from ($jobs) j, lateral (values ('queued', started_at), ('picked', started_at),
                                      ('successful', ended_at)) e(status, at)
    returning created, status, entrypoint
), counted as (
    insert into pgqueuer_statistics (created, status, entrypoint, priority, count)
    select date_trunc('sec', created), status, entrypoint, 0, count(*) from logged group by 1, 2, 3
)
select setval(pg_get_serial_sequence('pgqueuer', 'id'), %(last)s)
