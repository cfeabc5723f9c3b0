-- `make wording` writes the lists of this file from the classes in batch/kinds.

-- Returns whether the kind of an operation has a trait.
CREATE OR REPLACE FUNCTION awa.kind_is(p_op_kind text, p_trait text) RETURNS boolean
LANGUAGE sql IMMUTABLE
    RETURN p_op_kind = ANY (CASE p_trait
        WHEN 'irreversible' THEN '{discard,erase,purge_dlq,signal}'
        WHEN 'without_runs' THEN '{cancel,dedupe,discard,erase,move_to_dlq,purge_dlq,undo}'
        WHEN 'without_hold' THEN '{discard,move_to_dlq,purge_dlq,rerun,retry_from_dlq,signal,undo}'
        WHEN 'holds' THEN '{cancel,dedupe,edit_args,erase,move_queue,reschedule,set_concurrency,set_kind}'
        WHEN 'reruns' THEN '{rerun,retry,retry_from_dlq}'
        WHEN 'cancels' THEN '{cancel,dedupe}'
        WHEN 'revives' THEN '{retry,retry_from_dlq}'
        WHEN 'only_moves' THEN '{move_queue,set_priority}'
        ELSE NULL::text[]  -- a cast of the result would prevent inlining
    END);

-- Returns the kind that a policy means by the name of a kind or a command.
CREATE OR REPLACE FUNCTION awa.kind_named(p_name text) RETURNS text
LANGUAGE sql IMMUTABLE
    RETURN coalesce((SELECT c.op_kind FROM (VALUES
        ('dlq purge', 'purge_dlq'),
        ('dlq retry', 'retry_from_dlq'),
        ('drain', 'cancel'),
        ('move', 'move_queue'),
        ('purge', 'purge_dlq'),
        ('queue drain', 'cancel')
    ) c(command, op_kind) WHERE c.command = p_name), replace(p_name, '-', '_'));

-- Returns the operations of other kinds that have the effect of the named one: all of a kind, only
-- those whose spec has the field, or only their undos.
CREATE OR REPLACE FUNCTION awa.covered_by(p_named text)
RETURNS TABLE (op_kind text, field text, is_undo boolean)
LANGUAGE sql IMMUTABLE BEGIN ATOMIC
    SELECT c.op_kind, c.field, c.is_undo FROM (VALUES
        ('cancel', 'dedupe', NULL, false),
        ('cancel', 'erase', NULL, false),
        ('cancel', 'rerun', NULL, true),
        ('cancel', 'retry', NULL, true),
        ('cancel', 'retry_from_dlq', NULL, true),
        ('discard', 'erase', NULL, false),
        ('discard', 'purge_dlq', NULL, false),
        ('move_queue', 'rerun', 'queue', false),
        ('move_queue', 'retry', 'queue', false),
        ('move_queue', 'retry_from_dlq', 'queue', false),
        ('purge_dlq', 'discard', NULL, false),
        ('purge_dlq', 'erase', NULL, false),
        ('rerun', 'retry', NULL, false),
        ('rerun', 'retry_from_dlq', NULL, false),
        ('retry', 'rerun', NULL, false),
        ('retry', 'retry_from_dlq', NULL, false),
        ('retry_from_dlq', 'rerun', NULL, false),
        ('retry_from_dlq', 'retry', NULL, false),
        ('set_max_attempts', 'retry', 'max_attempts', false),
        ('set_priority', 'move_queue', 'priority', false),
        ('set_priority', 'rerun', 'priority', false),
        ('set_priority', 'retry', 'priority', false),
        ('set_priority', 'retry_from_dlq', 'priority', false)
    ) c(named, op_kind, field, is_undo) WHERE c.named = p_named;
END;
