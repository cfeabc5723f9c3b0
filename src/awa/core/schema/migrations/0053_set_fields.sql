-- The fields of the job for which the caller has chosen a value. It has no values, so there is
-- nothing to hide or to erase. It is null in the rows that older releases write.
ALTER TABLE awa.job_changes ADD COLUMN set_fields text[];
