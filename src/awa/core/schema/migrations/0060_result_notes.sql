-- What a reader needs besides the JSON of a result: the classes that it had, or the reason why it
-- couldn't be stored. It is JSON in ASCII, and null for most results.
ALTER TABLE awa.job_results ADD COLUMN notes text;
