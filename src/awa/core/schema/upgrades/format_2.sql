-- Converts a schema of format 1 to what the migrations 0001 and 0002 create. Views and all other
-- functions are replaced later, so they keep their privileges and the objects that depend on them.
DROP FUNCTION IF EXISTS awa.check_concurrency, awa.check_new_job, awa.check_new_job_extras,
    awa.check_new_jobs, awa.claim_lane, awa.drop_ended_keys, awa.enqueue_any, awa.enqueue_or_fail,
    awa.enqueue_unique_each, awa.lane_depth, awa.put_jobs, awa.take_ended_keys;

CREATE TYPE awa.job_options AS (
    kind              text,
    queue             text,
    priority          int,
    run_at            timestamptz,
    max_attempts      int,
    tags              text[],
    metadata          jsonb,
    ordering_key      text,
    unique_opts       jsonb,
    concurrency_key   text,
    concurrency_limit int
);

ALTER TABLE awa.deferred_jobs ADD COLUMN unknown_until timestamptz;
ALTER TABLE awa.runtimes ADD COLUMN kinds text[];

-- Only options that aren't set are left out. A null inside the metadata is a value.
ALTER TABLE awa.cron_jobs ADD COLUMN options jsonb;
UPDATE awa.cron_jobs c SET options = (
    SELECT jsonb_object_agg(o.key, o.value) FROM jsonb_each(to_jsonb(ROW(
               c.kind, c.queue, c.priority, NULL, c.max_attempts, c.tags, c.metadata,
               c.ordering_key, c.unique_opts, c.concurrency_key,
               c.concurrency_limit)::awa.job_options)) o
     WHERE o.value <> 'null');
ALTER TABLE awa.cron_jobs
    ALTER COLUMN options SET NOT NULL,
    DROP COLUMN kind, DROP COLUMN queue, DROP COLUMN priority, DROP COLUMN max_attempts,
    DROP COLUMN tags, DROP COLUMN metadata, DROP COLUMN ordering_key, DROP COLUMN unique_opts,
    DROP COLUMN concurrency_key, DROP COLUMN concurrency_limit;

CREATE TABLE awa.batch_operation_kinds (name text PRIMARY KEY);

DROP TABLE awa.ended_sessions;
CREATE TABLE awa.http_sessions (
    digest         bytea PRIMARY KEY CHECK (octet_length(digest) = 32),
    actor          text NOT NULL,
    role           text NOT NULL,
    api_token_hmac bytea NOT NULL CHECK (octet_length(api_token_hmac) = 32),
    created_at     timestamptz NOT NULL DEFAULT now(),
    expires_at     timestamptz NOT NULL
);
CREATE INDEX ON awa.http_sessions (expires_at);

DELETE FROM awa.schema_migrations;
ALTER TABLE awa.schema_migrations
    ADD COLUMN version int NOT NULL DEFAULT 0, ADD COLUMN oldest_program int NOT NULL DEFAULT 0;
