-- Workflows lose no signal at their end, and keep what the JSON of a value leaves out.
-- See docs/adr/0083-workflow-ends.md.

-- More entries of the type `handled`, which the previous release ignores:
--   with the function awa.step    the runtime in `value` may be running a step of this workflow
--   with a key like k#1!defaults  `value` has the defaults that were computed when k#1 was read
--   with a key like #effect1!     the body has enqueued a job outside a step
--   with a key like >k#1~timeout0!1  that expiry of an asyncio.timeout has failed its attempt
ALTER TABLE awa.workflow_steps ADD COLUMN notes text;  -- a JSON object; see workflows/journal.py
ALTER TABLE awa.workflow_values ADD COLUMN notes text;

-- Orders the senders of a signal and the workflow that gives up waiting for it. Senders don't
-- conflict with each other. The row of a workflow has no sender, and so conflicts with all of them.
-- A row is deleted by the transaction that inserts it, unless the workflow is about to end.
CREATE TABLE awa.workflow_signal_gates (
    workflow_id bigint NOT NULL,
    sender      bigint,  -- its transaction
    lane_seq    bigint,  -- the attempt that ends the workflow
    name        text COLLATE "C" NOT NULL,
    EXCLUDE USING gist (int8range(workflow_id, workflow_id, '[]') WITH &&,
                        int8range(hashtext(name), hashtext(name), '[]') WITH &&,
                        int8range(sender, sender, '[]') WITH &&)
) WITH (autovacuum_vacuum_scale_factor = 0.05, autovacuum_vacuum_threshold = 1000);
CREATE INDEX ON awa.workflow_signal_gates (workflow_id);
