-- When a duplicate with on_conflict "replace" last changed the job. No undo goes back beyond that.
ALTER TABLE awa.ready_entries ADD COLUMN replaced_at timestamptz;
ALTER TABLE awa.deferred_jobs ADD COLUMN replaced_at timestamptz;
ALTER TABLE awa.finished_jobs ADD COLUMN replaced_at timestamptz;

-- What a producer that knows the task adds to the arguments. See 052_task_recipes.sql.
ALTER TABLE awa.task_keys ADD COLUMN args_form jsonb;
