-- Returns an operation's item for one job, or no row. It is inlined.
-- index: batch_operation_items primary key
CREATE OR REPLACE FUNCTION awa.item_of(p_operation uuid, p_job bigint)
RETURNS SETOF awa.batch_operation_items
LANGUAGE sql STABLE PARALLEL SAFE BEGIN ATOMIC
    SELECT * FROM awa.batch_operation_items WHERE operation_id = p_operation AND job_id = p_job
    OFFSET 0;
END;

-- Returns an operation's items for some jobs, in any order.
-- index: batch_operation_items primary key
CREATE OR REPLACE FUNCTION awa.items_of(p_operation uuid, p_ids bigint[])
RETURNS SETOF awa.batch_operation_items
LANGUAGE sql STABLE PARALLEL SAFE BEGIN ATOMIC
    SELECT * FROM awa.batch_operation_items
     WHERE operation_id = p_operation AND job_id = ANY (p_ids) ORDER BY job_id;
END;

-- Returns the next items of an operation by job ID, optionally only those with one state.
-- index: batch_operation_items primary key
CREATE OR REPLACE FUNCTION awa.items_after(
    p_operation uuid, p_after bigint, p_rows bigint, p_state text DEFAULT NULL)
RETURNS SETOF awa.batch_operation_items
LANGUAGE sql STABLE PARALLEL SAFE BEGIN ATOMIC
    SELECT * FROM awa.batch_operation_items
     WHERE operation_id = p_operation AND job_id > p_after AND state = coalesce(p_state, state)
     ORDER BY job_id LIMIT p_rows;
END;
