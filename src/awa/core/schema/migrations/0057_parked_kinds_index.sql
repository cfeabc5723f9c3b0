-- concurrently
-- Finds the kinds of a queue's parked jobs. It replaces an index, so a job costs no more to store.
CREATE INDEX deferred_jobs_by_state ON awa.deferred_jobs (state, queue, kind, held_by)
    WHERE nullif(state, 'scheduled') IS NOT NULL;
DROP INDEX IF EXISTS awa.deferred_jobs_state_queue_idx;
