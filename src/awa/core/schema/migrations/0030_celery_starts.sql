-- The latest attempt in which a Celery task without acks_late was started, and its runtime.
ALTER TABLE awa.celery_jobs ADD COLUMN started_by uuid, ADD COLUMN started_attempt int;
