-- What the task's handler accepts, as JSON in ASCII. See core/tasks/parameters.py.
ALTER TABLE awa.task_keys ADD COLUMN parameters text;
