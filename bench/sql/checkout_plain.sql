-- Stores the job of an order in a plain table, for pgbench.
insert into outbox (queue, args) values ('bench' || :queue, '{"sent": 0, "takes": 0.02}')
