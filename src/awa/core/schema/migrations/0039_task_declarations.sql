-- What each deploy says about its tasks. awa.task_keys has the declarations that are in force.
CREATE TABLE awa.task_declarations (
    kind              text,
    version           text,  -- a digest of all tasks of a program, or '' for an older release
    keys              jsonb NOT NULL,  -- the other columns of awa.task_keys
    first_declared_at timestamptz NOT NULL DEFAULT now(),
    last_declared_at  timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (kind, version)
);

ALTER TABLE awa.runtimes ADD COLUMN task_version text;
