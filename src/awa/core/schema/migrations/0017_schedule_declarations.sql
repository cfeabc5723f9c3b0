-- Each version of a schedule that workers have declared. awa.cron_jobs has the one in force. See
-- docs/adr/0048-schedules-follow-live-workers.md.
CREATE TABLE awa.cron_declarations (
    name              text NOT NULL,
    app               text NOT NULL,
    version           text NOT NULL,  -- a digest of the other columns; '': from an older release
    cron_expr         text NOT NULL,
    every_s           int CHECK (every_s > 0),
    timezone          text NOT NULL,
    missed            text NOT NULL CHECK (missed IN ('coalesce', 'catch_up')),
    args              json NOT NULL,
    options           jsonb NOT NULL,
    first_declared_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    last_declared_at  timestamptz NOT NULL DEFAULT clock_timestamp(),
    PRIMARY KEY (name, app, version)
);

-- An interval has every_s. Its cron_expr is '* * * * * *', which older releases can read.
ALTER TABLE awa.cron_jobs
    ADD COLUMN version text NOT NULL DEFAULT '',
    ADD COLUMN every_s int CHECK (every_s > 0);

-- Workers of older releases overwrite a schedule without knowing these columns.
CREATE FUNCTION awa.forget_schedule_version() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    new.version := '';
    new.every_s := NULL;
    RETURN new;
END $$;

CREATE TRIGGER forget_version BEFORE UPDATE OF app ON awa.cron_jobs
    FOR EACH ROW EXECUTE FUNCTION awa.forget_schedule_version();
