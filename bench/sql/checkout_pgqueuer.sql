-- Enqueues the job of an order in PgQueuer's table, for pgbench.
insert into pgqueuer (priority, status, entrypoint, payload)
values (0, 'queued', 'bench' || :queue, '[0, 0.02]')
