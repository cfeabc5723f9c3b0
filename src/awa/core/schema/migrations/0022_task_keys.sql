-- How tasks derive the keys of their jobs from the arguments. A job stores only the result, and an
-- edit of its arguments needs the rule. See docs/adr/0053-editing-arguments.md.
CREATE TABLE awa.task_keys (
    kind            text PRIMARY KEY,
    unique_opts     jsonb,
    concurrency_key text  -- a template, such as tenant-{tenant}
);
