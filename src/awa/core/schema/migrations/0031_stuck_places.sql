-- concurrently
-- An undo of earlier releases could park a job that kept the place of its concurrency key, which
-- stopped that key for good. The leader passes the freed places on.
DELETE FROM awa.concurrency_admissions a
 WHERE a.ctid = ANY (ARRAY(SELECT x.ctid FROM awa.concurrency_admissions x
                             JOIN awa.deferred_jobs d ON d.job_id = x.job_id
                            WHERE d.state = 'available' LIMIT 1000));
