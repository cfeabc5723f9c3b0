-- The tables of an application that enqueues a job with each order.
create table orders (id bigserial primary key);
create table outbox (id bigserial primary key, queue text, args jsonb)
