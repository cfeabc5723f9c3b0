-- Make the failed jobs of a queue dead letters.
-- params: queue
insert into awa.queue_meta (queue, dlq_enabled) values (%(queue)s, true)
