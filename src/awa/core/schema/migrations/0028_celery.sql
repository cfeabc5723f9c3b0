-- What Celery keeps in its result backend and in the memory of its workers. See
-- docs/adr/0059-celery.md.

-- The jobs of a Celery task id. There are several if a task was replaced, or its id was reused.
-- check_at: when the leader next checks whether the job still exists.
CREATE TABLE awa.celery_jobs (
    job_id   bigint PRIMARY KEY,
    task_id  text COLLATE "C" NOT NULL,
    check_at timestamptz NOT NULL DEFAULT clock_timestamp() + interval '2 days'
);
CREATE INDEX ON awa.celery_jobs (task_id);
CREATE INDEX ON awa.celery_jobs (check_at);

-- States and results of tasks, and saved groups, in the format of the application's serializer.
-- job_id: the job that stored the row. is_final: it did so in the transaction that ended it.
CREATE TABLE awa.celery_results (
    task_id    text COLLATE "C" PRIMARY KEY,
    job_id     bigint,
    is_final   boolean NOT NULL,
    state      text NOT NULL,
    value      bytea NOT NULL,
    expires_at timestamptz NOT NULL
);
CREATE INDEX ON awa.celery_results (job_id);
CREATE INDEX ON awa.celery_results (expires_at);

-- size: null until the header is published. added: by add_to_chord. ended: its rows of
-- celery_parts. error_job_id: the job that has reported a failed part. is_joined: the job that
-- starts the body exists.
CREATE TABLE awa.celery_chords (
    group_id     text COLLATE "C" PRIMARY KEY,
    size         int,
    added        int NOT NULL DEFAULT 0,
    ended        int NOT NULL DEFAULT 0,
    error_job_id bigint,
    is_joined    boolean NOT NULL DEFAULT false,
    changed_at   timestamptz NOT NULL DEFAULT clock_timestamp()
);
CREATE INDEX ON awa.celery_chords (error_job_id) WHERE error_job_id IS NOT NULL;

-- How the tasks of a chord's header have ended. value: null if the job was erased.
CREATE TABLE awa.celery_parts (
    group_id text COLLATE "C" NOT NULL,
    task_id  text COLLATE "C" NOT NULL,
    job_id   bigint NOT NULL,
    place    int,
    state    text NOT NULL,
    value    bytea,
    PRIMARY KEY (group_id, task_id)
);
CREATE INDEX ON awa.celery_parts (job_id);

-- Task ids and stamps that must not start.
CREATE TABLE awa.celery_revoked (
    key        text COLLATE "C" PRIMARY KEY,
    revoked_at timestamptz NOT NULL DEFAULT clock_timestamp()
);

-- The settings of an application that have no effect, as its latest worker has found them.
CREATE TABLE awa.celery_notes (
    app   text PRIMARY KEY,
    notes text[] NOT NULL
);
