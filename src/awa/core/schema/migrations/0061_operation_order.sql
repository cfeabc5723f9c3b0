-- concurrently
-- With these indexes, a step of the runner reads only the first of the operations that wait.

-- The order in which operations get their places. See the statement running/next.
CREATE INDEX batch_operations_line ON awa.batch_operations
    ((state <> 'cancelling'), priority, (state = 'pending'), submitted_at, id)
    WHERE state IN ('pending', 'scanning', 'running', 'cancelling');

-- The order in which operations change the jobs that they share.
CREATE INDEX batch_operations_order ON awa.batch_operations
    ((greatest(submitted_at, not_before)), id)
    WHERE state IN ('pending', 'scanning', 'running', 'paused');

CREATE INDEX batch_operations_waiting ON awa.batch_operations (id)
    WHERE state IN ('pending', 'running', 'paused') AND waits_for IS NOT NULL;

CREATE INDEX batch_operations_begun ON awa.batch_operations (id)
    WHERE state IN ('running', 'paused', 'cancelling');

CREATE INDEX batch_operations_holding ON awa.batch_operations (priority, op_kind)
    WHERE state IN ('pending', 'scanning', 'running', 'paused') AND hold_jobs;

CREATE INDEX overtaken_operations_by_overtaken ON awa.overtaken_operations (overtaken_id);

-- Most operations have a hold, which searches for rules that change jobs need not read.
CREATE INDEX rules_except_holds ON awa.rules (created_at) WHERE action <> 'hold';
