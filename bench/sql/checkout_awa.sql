-- Enqueues the job of an order, for pgbench.
select awa.enqueue('handle', '{"sent": 0, "takes": 0.02}', 'bench' || :queue)
