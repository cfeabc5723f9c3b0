-- concurrently
-- Finds the newest cancelled jobs of a unique key, which they usually no longer hold. The
-- expressions are the parts of awa.held_key: the digest, and the queue if the key includes it.
CREATE INDEX finished_jobs_cancelled_keys ON awa.finished_jobs (
    substr(unique_key, 3, 32), (CASE get_byte(unique_key, 1) & 1 WHEN 1 THEN queue ELSE '' END),
    finalized_at)
    WHERE state = 'cancelled' AND unique_key IS NOT NULL;
