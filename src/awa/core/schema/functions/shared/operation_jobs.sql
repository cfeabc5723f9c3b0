-- Selection by an operation: the filter field operation_id.

-- Remembers a deleted operation for a year, and a continuation also while its chain exists.
-- index: purged_operations (purged_at), batch_operations primary key
-- bound: the rows that are older than a year
CREATE OR REPLACE FUNCTION awa.remember_purged() RETURNS trigger
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off AS $$
BEGIN
    DELETE FROM awa.purged_operations p
     WHERE p.id = old.id OR p.purged_at < now() - interval '1 year' AND NOT EXISTS (
           SELECT FROM awa.batch_operations o WHERE o.id IN (p.continues, p.first_operation));
    INSERT INTO awa.purged_operations (id, continues, first_operation)
    VALUES (old.id, old.continues, old.first_operation);
    RETURN NULL;
END $$;

CREATE OR REPLACE TRIGGER remember_purged AFTER DELETE ON awa.batch_operations
    FOR EACH ROW EXECUTE FUNCTION awa.remember_purged();

-- The stored and the purged operations. In a fleet, a reused idempotency key repeats a purged id.
CREATE OR REPLACE VIEW awa.known_operations AS
SELECT o.id, o.continues, o.first_operation, o.purge_began_at IS NOT NULL AS is_purged
  FROM awa.batch_operations o
UNION ALL
SELECT p.id, p.continues, p.first_operation, true FROM awa.purged_operations p
 WHERE NOT EXISTS (SELECT FROM awa.batch_operations o WHERE o.id = p.id OFFSET 0);

-- Returns the known operations that a whole or short id can mean.
-- index: batch_operations and purged_operations primary keys
CREATE OR REPLACE FUNCTION awa.operations_named(p_id text) RETURNS uuid[]
LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
DECLARE
    digits constant text := replace(p_id, '-', '');
BEGIN
    IF digits !~ '^[0-9a-fA-F]{4,32}$' THEN RETURN '{}'; END IF;
    RETURN ARRAY(SELECT k.id FROM awa.known_operations k
                  WHERE k.id BETWEEN rpad(digits, 32, '0')::uuid AND rpad(digits, 32, 'f')::uuid);
END $$;

-- Returns an operation and its continuations. Null if their jobs are unknown: one of them was
-- purged, or a short id doesn't mean exactly one operation.
-- index: the primary keys and (first_operation) of batch_operations and purged_operations
-- bound: the continuations of all operations
-- A whole id needs no row, because a database of a fleet may have no part of the operation.
CREATE OR REPLACE FUNCTION awa.operation_chain(p_id text) RETURNS uuid[]
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
    chain uuid[];
BEGIN
    IF p_id ~ '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN
        chain := ARRAY[p_id::uuid];
    ELSE
        chain := awa.operations_named(p_id);
    END IF;
    IF cardinality(chain) <> 1 THEN RETURN NULL; END IF;
    WITH RECURSIVE parts(id) AS (
        SELECT chain[1]
        UNION
        SELECT k.id FROM parts p, awa.known_operations k
         WHERE k.first_operation IS NOT NULL AND p.id IN (k.continues, k.first_operation)
    )
    SELECT array_agg(p.id) INTO chain FROM parts p;
    IF EXISTS (SELECT FROM awa.known_operations k WHERE k.id = ANY (chain) AND k.is_purged) THEN
        RETURN NULL;
    END IF;
    RETURN chain;
END $$;

-- Returns the job of which a rerun has made this copy, or null. SQL can enqueue any metadata.
CREATE OR REPLACE FUNCTION awa.original_of(p_metadata jsonb) RETURNS bigint
LANGUAGE sql IMMUTABLE PARALLEL SAFE
    RETURN CASE WHEN p_metadata ->> '_awa_rerun_of' ~ '^[0-9]{1,18}$'
                THEN (p_metadata ->> '_awa_rerun_of')::bigint END;

-- Returns the copies that reruns have made of a job, except those that an undo has cancelled. A
-- deleted copy counts, because it may have done the work. It is inlined.
-- index: batch_operations_reruns; batch_operation_blocks and finished_jobs primary keys
-- bound: one probe for each rerun whose record is kept
CREATE OR REPLACE FUNCTION awa.copies_of(p_id bigint) RETURNS TABLE (id bigint)
LANGUAGE sql STABLE PARALLEL SAFE BEGIN ATOMIC
    SELECT c.id
      FROM (SELECT i.changed_id AS id FROM awa.batch_operations o, awa.item_of(o.id, p_id) i
             WHERE o.op_kind = 'rerun' AND i.state = 'processed' OFFSET 0) c
     WHERE (SELECT f.state = 'cancelled' AND f.errors #>> '{-1,error}' ^@ 'its rerun was undone'
              FROM awa.finished_jobs f WHERE f.job_id = c.id) IS NOT TRUE;
END;

-- Returns whether a failed job can have a copy. Only a rerun from a step takes failed jobs.
-- index: batch_operations_reruns
CREATE OR REPLACE FUNCTION awa.has_rerun_from_step() RETURNS boolean
LANGUAGE sql STABLE
    RETURN EXISTS (SELECT FROM awa.batch_operations o
                    WHERE o.op_kind = 'rerun' AND o.spec ->> 'from_step' IS NOT NULL);

-- Returns the jobs that an operation and its continuations have changed, in ascending order.
-- index: batch_operation_blocks primary key
-- bound: their items
CREATE OR REPLACE FUNCTION awa.jobs_of_operation(p_id text) RETURNS bigint[]
LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
DECLARE
    chain constant uuid[] := awa.operation_chain(p_id);
BEGIN
    RETURN ARRAY(SELECT DISTINCT i.changed_id
                   FROM awa.batch_operation_items i
                  WHERE i.operation_id = ANY (chain) AND i.state = 'processed' ORDER BY 1);
END $$;

-- Returns how many changes an operation and its continuations have made.
-- index: batch_operations primary key
CREATE OR REPLACE FUNCTION awa.operation_size(p_id text) RETURNS bigint
LANGUAGE sql STABLE
    RETURN (SELECT coalesce(sum(o.processed), 0) FROM awa.batch_operations o
             WHERE o.id = ANY ((SELECT awa.operation_chain(p_id))::uuid[]));

-- Returns a filter with the whole id of each operation that it names, also in its exclusions.
-- Raises an error unless this database has the operation's record.
CREATE OR REPLACE FUNCTION awa.with_operation_ids(p_filter jsonb) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
DECLARE
    id_text constant text := p_filter ->> 'operation_id';
    named uuid[];
BEGIN
    IF p_filter @? 'strict $.exclude[*] ? (exists (@.operation_id))' THEN
        p_filter := jsonb_set(p_filter, '{exclude}', to_jsonb(ARRAY(
            SELECT awa.with_operation_ids(x) FROM jsonb_array_elements(p_filter -> 'exclude') x)));
    END IF;
    IF id_text IS NULL THEN RETURN p_filter; END IF;
    named := awa.operations_named(id_text);
    IF cardinality(named) > 1 THEN
        RAISE EXCEPTION 'several operations begin with %', id_text
            USING ERRCODE = '22023', COLUMN = 'operation_id', HINT = 'Give the whole id.';
    ELSIF awa.operation_chain(named[1]::text) IS NULL THEN
        RAISE EXCEPTION 'there is no operation %, or its record was purged', quote_literal(id_text)
            USING ERRCODE = '22023', COLUMN = 'operation_id';
    END IF;
    RETURN p_filter || jsonb_build_object('operation_id', named[1]);
END $$;
