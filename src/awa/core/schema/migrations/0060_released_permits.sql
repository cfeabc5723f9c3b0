-- True for a worker that deletes its rows of awa.stopping_handlers for every job with a concurrency
-- key. With releases_turns alone, a worker does that only for sequential jobs and Django's threads.
ALTER TABLE awa.runtimes ADD COLUMN releases_permits boolean;

DROP FUNCTION IF EXISTS awa.await_handler(text, bigint, bigint, uuid),
    awa.await_own_thread(text, bigint, bigint, uuid), awa.interrupting_errors();
