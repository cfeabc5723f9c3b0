-- The slots that the named queues of a worker share; null if each has its own.
ALTER TABLE awa.runtimes ADD COLUMN max_workers int;
