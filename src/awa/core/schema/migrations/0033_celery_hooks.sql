-- What an attempt of a Celery task has stored before the application's hooks. reported: the state
-- of the task, which counts although its job hasn't ended. retry: the message of `self.retry`, in
-- case a hook kills the process. has_continued: the tasks that follow this one are published.
ALTER TABLE awa.celery_jobs ADD COLUMN reported text, ADD COLUMN retry json,
                            ADD COLUMN has_continued boolean NOT NULL DEFAULT false;

-- Jobs of Celery tasks that were cancelled, or no longer are, until a worker has told the
-- application's result backend. due_at: when a worker may take the row.
CREATE TABLE awa.celery_cancellations (
    job_id bigint PRIMARY KEY,
    kind   text NOT NULL,
    due_at timestamptz NOT NULL DEFAULT clock_timestamp()
);
CREATE INDEX ON awa.celery_cancellations (due_at);

-- Whether the application's result backend must be told about cancellations.
ALTER TABLE awa.celery_notes ADD COLUMN has_other_backend boolean NOT NULL DEFAULT true;
