-- For how long an operation waits for another one. batch/run/order.py begins the waits, and
-- stores them in `waits_for`. There are two sorts:
--
--   reason       the other operation
--   (none)       is earlier in the order
--   went_first   is newer, but has gone first, and keeps its jobs even during a pause

-- Returns whether an operation has gone ahead of an older one.
-- index: overtaken_operations primary key
CREATE OR REPLACE FUNCTION awa.has_overtaken(p_operation uuid, p_older uuid) RETURNS boolean
LANGUAGE sql STABLE
    RETURN EXISTS (SELECT FROM awa.overtaken_operations overtaken
                    WHERE overtaken.operation_id = p_operation
                      AND overtaken.overtaken_id = p_older);

-- Returns whether an overtaken operation can't continue before p_operation does. If p_operation
-- waited for it in turn, they would wait forever.
-- index: batch_operations primary key
-- bound: the active operations
-- params: the `waits_for` of the operation that may be overtaken
CREATE OR REPLACE FUNCTION awa.is_held_up_by(p_waits_for jsonb, p_operation uuid) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF p_waits_for ->> 'reason' IS DISTINCT FROM 'went_first' THEN
        RETURN false;
    END IF;
    RETURN EXISTS (
        WITH RECURSIVE awaited(id) AS (
            SELECT (p_waits_for ->> 'id')::uuid
            UNION
            SELECT (SELECT (operation.waits_for ->> 'id')::uuid FROM awa.batch_operations operation
                     WHERE operation.id = awaited.id)
              FROM awaited WHERE awaited.id IS NOT NULL)
        SELECT FROM awaited WHERE awaited.id = p_operation);
END $$;

-- Returns whether the wait of an operation continues. It ends when the other operation changes its
-- state, or no longer comes first.
-- index: batch_operations primary key
-- params: the waiting operation's id, priority and `waits_for`
CREATE OR REPLACE FUNCTION awa.still_waits(p_id uuid, p_priority int, p_waits_for jsonb)
RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM awa.batch_operations other
         WHERE other.id = (p_waits_for ->> 'id')::uuid
           AND other.state = p_waits_for ->> 'state'
           AND (other.priority <= p_priority OR awa.has_overtaken(other.id, p_id))
           AND NOT awa.is_held_up_by(other.waits_for, p_id));
END $$;
