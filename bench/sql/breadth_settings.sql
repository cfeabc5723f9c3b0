-- Make the failed jobs of every queue dead letters.
insert into awa.queue_meta (queue, dlq_enabled) select distinct queue, true from awa.lanes
    on conflict (queue) do update set dlq_enabled = true
