-- concurrently
-- Finds the cancelled jobs of a unique key, which they usually no longer hold. The expression is
-- the digest in the encoded uniqueness options. Other jobs get no entry.
CREATE INDEX finished_jobs_cancelled_keys ON awa.finished_jobs (substr(unique_key, 3, 32))
    WHERE state = 'cancelled' AND unique_key IS NOT NULL;
