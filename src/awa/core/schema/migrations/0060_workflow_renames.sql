-- What operators have renamed in jobs. See workflows/sql/renames.sql.
CREATE TABLE awa.task_renames (
    kind       text NOT NULL,
    path       text NOT NULL,  -- of an argument; empty for the kind itself
    new_name   text NOT NULL,
    renamed_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    PRIMARY KEY (kind, path, new_name)
);
CREATE INDEX ON awa.task_renames (renamed_at);

-- The function gets another parameter, which has a default.
DROP FUNCTION IF EXISTS awa.journal_rows(bigint[], bigint[], timestamptz);
