-- The retention periods that processes have set. A period without a row has its default.
CREATE TABLE awa.retention (
    name   text PRIMARY KEY,
    keep_s float8 NOT NULL
);

-- The seconds of each retention period that a process sets, by name. Null: it doesn't report them.
ALTER TABLE awa.runtimes ADD COLUMN retention jsonb;
