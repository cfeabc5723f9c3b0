-- Enqueues the job of an order in Procrastinate's table, for pgbench.
insert into procrastinate_jobs (queue_name, task_name, args)
values ('bench' || :queue, 'handle', '{"sent": 0, "takes": 0.02}')
