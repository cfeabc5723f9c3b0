-- The slots with which a worker serves the queues that it doesn't name. Null if it doesn't.
ALTER TABLE awa.runtimes ADD COLUMN all_queues_slots int;
