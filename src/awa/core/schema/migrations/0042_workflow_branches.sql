-- Each awa.gather or awa.first around a call, with the index of the call's branch in it:
-- gather#1/0/first#1/2/. Null outside of branches, and in the entries of older releases. Only the
-- preview of a rerun reads it.
ALTER TABLE awa.workflow_steps ADD COLUMN branch text;
