-- Who changed what, when and why. Triggers fill it, so that changes with SQL and by programs of an
-- older release appear too. It has no arguments, and of filters and specs only the names of queues
-- and kinds, so that erasing jobs doesn't have to change it.
CREATE TABLE awa.events (
    id      bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    at      timestamptz NOT NULL DEFAULT clock_timestamp(),
    actor   text NOT NULL,
    login   text NOT NULL DEFAULT session_user,
    action  text NOT NULL,  -- the type of the subject and what happened, such as queue.paused
    subject text NOT NULL,  -- its name or id
    queues  text[],         -- null: it can affect any
    reason  text,
    details jsonb NOT NULL
);
CREATE INDEX ON awa.events (at, id);
-- Programs can change single jobs by the thousand, and those events would hide all others.
CREATE INDEX events_without_jobs ON awa.events (at, id) WHERE NOT starts_with(action, 'job.');
