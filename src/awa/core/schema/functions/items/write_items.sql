-- The changes of items, whose blocks read_items.sql describes.
--
-- A scan stores pending items with awa.list_items. awa.record_results replaces them with their
-- results: it deletes their blocks, and stores new ones. So an operator, who runs the steps if
-- there is no leader, needs no right to update a block. Their callers have locked the operation.
--
-- Only an erasure and the end of a last attempt update a block, and neither locks the operation.

-- Returns the item of a job that a scan has found.
-- params: the job and its position; its attempt if it has completed in its lane (see
--         awa.pick_chunk); a note for the kind, which `before` holds until the result replaces it
CREATE OR REPLACE FUNCTION awa.pending_item(
    p_job bigint, p_lane int DEFAULT NULL, p_seq bigint DEFAULT NULL, p_slot smallint DEFAULT NULL,
    p_attempt smallint DEFAULT NULL, p_note jsonb DEFAULT NULL)
RETURNS awa.new_item
LANGUAGE sql IMMUTABLE PARALLEL SAFE
    RETURN ROW(p_job, 'pending', NULL, NULL, p_note, p_lane, p_seq, p_slot, p_attempt, NULL, NULL,
               NULL)::awa.new_item;

-- Returns the item of a job that has no new position.
CREATE OR REPLACE FUNCTION awa.settled_item(
    p_job bigint, p_state text, p_reason text DEFAULT NULL, p_error text DEFAULT NULL,
    p_before jsonb DEFAULT NULL)
RETURNS awa.new_item
LANGUAGE sql IMMUTABLE PARALLEL SAFE
    RETURN ROW(p_job, p_state, p_reason, p_error, p_before, NULL, NULL, NULL, NULL, NULL, NULL,
               NULL)::awa.new_item;

-- Stores items for jobs that have none in this operation, and counts them by state and reason.
-- bound: the given items
-- A result without processed_at gets the current time. The planner expects ten items, and would
-- sort them, which takes twice as long as hashing.
CREATE OR REPLACE FUNCTION awa.store_items(p_operation uuid, p_items awa.new_item[])
RETURNS TABLE (state text, reason text, items bigint, last_id bigint)
LANGUAGE plpgsql VOLATILE SET plan_cache_mode = force_generic_plan SET enable_sort = off AS $$
#variable_conflict use_column
DECLARE
    now_ constant timestamptz := clock_timestamp();
    shared_max_bytes constant int := 512;
BEGIN
    RETURN QUERY
    WITH blocks AS MATERIALIZED (
        SELECT state, reason, error, processed_at, lane_id, slot, attempt,
               count(*)::int AS size, min(job_id) AS first_id, max(job_id) AS last_id,
               array_agg(awa.range_offset(job_id)) AS offsets, array_agg(lane_seq) AS lane_seqs,
               array_agg(before) AS befores, array_agg(found_seq) AS found_seqs,
               array_agg(found_deferred_at) AS found_deferred_ats
          FROM unnest(p_items)
         GROUP BY awa.range_start(job_id), lane_id, slot, attempt, processed_at, state, reason,
                  error,
                  -- These get a block of their own: an erasure removes a single job's error, a copy
                  -- is looked up often, and a worker updates the item of a last attempt. Large old
                  -- values would slow down the look-up of their neighbours.
                  CASE WHEN error IS NOT NULL OR before ?| '{copy_id,may_finish}'
                            OR pg_column_size(before) > shared_max_bytes THEN job_id END
    ), stored AS (
        INSERT INTO awa.batch_operation_blocks
               (operation_id, first_id, state, reason, error, processed_at, lane_id, slot, attempt,
                offsets, lane_seqs, befores, found_seqs, found_deferred_ats,
                lane_seq, before, found_seq, found_deferred_at)
        SELECT p_operation, first_id, state, reason, error,
               CASE WHEN state <> 'pending' THEN coalesce(processed_at, now_) END,
               lane_id, slot, attempt, CASE WHEN size > 1 THEN offsets END, own.*,
               CASE WHEN own.lane_seqs IS NULL THEN block.lane_seqs[1] END,
               CASE WHEN own.befores IS NULL THEN block.befores[1] END,
               CASE WHEN own.found_seqs IS NULL THEN block.found_seqs[1] END,
               CASE WHEN own.found_deferred_ats IS NULL THEN block.found_deferred_ats[1] END
          FROM (SELECT * FROM blocks ORDER BY first_id) block
          LEFT JOIN LATERAL (  -- the arrays whose elements differ
               SELECT nullif(lane_seqs, array_fill(lane_seqs[1], ARRAY[size])),
                      nullif(befores, array_fill(befores[1], ARRAY[size])),
                      nullif(found_seqs, array_fill(found_seqs[1], ARRAY[size])),
                      nullif(found_deferred_ats, array_fill(found_deferred_ats[1], ARRAY[size]))
                WHERE size > 1
               OFFSET 0) own(lane_seqs, befores, found_seqs, found_deferred_ats) ON true
    )
    SELECT state, coalesce(reason, 'changed'), sum(size), max(last_id)
      FROM blocks
     GROUP BY state, reason;
END $$;

-- Stores the pending items of jobs that have no item yet, and returns these jobs.
-- index: the indexes of awa.items_of
-- bound: the given items
-- params: the operation; results of awa.pending_item; the most to store, by job ID (null: all)
CREATE OR REPLACE FUNCTION awa.list_items(p_operation uuid, p_items awa.new_item[], p_most bigint)
RETURNS SETOF bigint
LANGUAGE plpgsql VOLATILE SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    found_ids constant bigint[] := ARRAY(SELECT (unnest(p_items)).job_id);
    listed record;
BEGIN
    SELECT array_agg(job_id) AS ids, array_agg(item) AS items INTO listed
      FROM (SELECT DISTINCT ON (job_id) job_id, item
              FROM (SELECT unnest(found_ids), unnest(p_items)) found_item(job_id, item)
             WHERE job_id NOT IN (SELECT job_id FROM awa.items_of(p_operation, found_ids))
             ORDER BY job_id
             LIMIT p_most) unlisted;
    IF listed.ids IS NULL THEN RETURN; END IF;
    PERFORM awa.store_items(p_operation, listed.items);
    RETURN QUERY SELECT unnest(listed.ids);
END $$;

-- Returns the blocks that contain some jobs, each with the offsets of the given jobs in its range.
-- It is inlined.
-- index: batch_operation_blocks primary key
-- bound: the blocks in the ranges of these jobs
CREATE OR REPLACE FUNCTION awa.blocks_with(p_operation uuid, p_ids bigint[])
RETURNS TABLE (first_id bigint, state text, offsets smallint[], wanted smallint[])
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT block.*, wanted.offsets
      FROM awa.id_ranges(p_ids) wanted
     CROSS JOIN LATERAL (SELECT first_id, state, awa.block_offsets(first_id, offsets) AS offsets
                           FROM awa.batch_operation_blocks
                          WHERE operation_id = p_operation
                            AND first_id BETWEEN wanted.start AND awa.range_end(wanted.start)
                         OFFSET 0) block
     WHERE block.offsets && wanted.offsets;
END;

-- Deletes the pending items of some jobs, and returns their number.
-- index: batch_operation_blocks primary key
-- bound: the blocks in the ranges of these jobs
CREATE OR REPLACE FUNCTION awa.unlist_items(p_operation uuid, p_ids bigint[]) RETURNS bigint
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
    deleted_items bigint;
    neighbours awa.new_item[];  -- the other items of the deleted blocks
BEGIN
    WITH blocks AS MATERIALIZED (
        SELECT * FROM awa.blocks_with(p_operation, p_ids) WHERE state = 'pending'
    ), deleted AS (
        DELETE FROM awa.batch_operation_blocks
         WHERE operation_id = p_operation AND first_id = ANY (ARRAY(SELECT first_id FROM blocks))
        RETURNING coalesce(cardinality(offsets), 1) AS size
    )
    SELECT (SELECT coalesce(sum(size), 0) FROM deleted),
           ARRAY(SELECT awa.pending_item(job_id, lane_id, lane_seq, slot, attempt, before)
                   FROM blocks block
                  CROSS JOIN LATERAL (SELECT * FROM awa.block_items
                                       WHERE operation_id = p_operation
                                         AND first_id = block.first_id
                                      OFFSET 0) item
                  WHERE block.offsets <> block.wanted
                    AND awa.range_offset(job_id) <> ALL (block.wanted))
      INTO deleted_items, neighbours;
    IF cardinality(neighbours) > 0 THEN
        PERFORM awa.store_items(p_operation, neighbours);
    END IF;
    RETURN deleted_items - cardinality(neighbours);
END $$;

-- Replaces pending items with their results, and adds these to the totals by state and reason. It
-- fails unless each result belongs to another pending item, so no job is counted twice.
-- moves: items pending -> processed | skipped | errored
-- index: batch_operation_blocks primary key
-- bound: the blocks in the ranges of these jobs
CREATE OR REPLACE FUNCTION awa.record_results(p_operation uuid, p_results awa.new_item[])
RETURNS TABLE (state text, reason text, items bigint, last_id bigint)
LANGUAGE plpgsql VOLATILE SET plan_cache_mode = force_generic_plan AS $$
#variable_conflict use_column
DECLARE
    ids constant bigint[] := ARRAY(SELECT (unnest(p_results)).job_id);
    pending constant bigint := awa.unlist_items(p_operation, ids);
BEGIN
    IF pending <> cardinality(ids) THEN
        RAISE EXCEPTION 'operation % has % results for % pending items',
            p_operation, cardinality(ids), pending;
    END IF;
    RETURN QUERY
    WITH stored AS MATERIALIZED (
        SELECT * FROM awa.store_items(p_operation, p_results)
    ), totals AS (
        INSERT INTO awa.batch_operation_totals AS total (operation_id, outcome, reason, items)
        SELECT p_operation, state, reason, items FROM stored
        ON CONFLICT (operation_id, outcome, reason)
        DO UPDATE SET items = total.items + excluded.items
    )
    SELECT * FROM stored;
END $$;

-- Gives the pending items of some jobs a block each, for awa.amend_item. A worker that ends one of
-- these jobs then waits neither for other workers nor for the results of other jobs.
-- index: batch_operation_blocks primary key
-- bound: the blocks in the ranges of these jobs
CREATE OR REPLACE FUNCTION awa.separate_items(p_operation uuid, p_ids bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    items constant awa.new_item[] := ARRAY(
        SELECT awa.pending_item(job_id, lane_id, lane_seq, slot, attempt, before)
          FROM awa.items_of(p_operation, p_ids) WHERE state = 'pending');
BEGIN
    PERFORM awa.unlist_items(p_operation, p_ids);
    PERFORM awa.store_items(p_operation, ARRAY[item]) FROM unnest(items) item;
END $$;

-- Stores the old values of a job that was cancelled after its last attempt. Its item has a block of
-- its own, unless the operation has skipped it.
-- index: batch_operation_blocks primary key
CREATE OR REPLACE FUNCTION awa.amend_item(p_operation uuid, p_job bigint, p_before jsonb)
RETURNS void
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off AS $$
BEGIN
    UPDATE awa.batch_operation_blocks
       SET before = p_before,
           processed_at = CASE state WHEN 'processed' THEN clock_timestamp() END
     WHERE operation_id = p_operation AND first_id = p_job AND offsets IS NULL;
END $$;

-- Removes the old values and the errors of some jobs from an operation's items.
-- index: batch_operation_blocks primary key
-- bound: the blocks in the ranges of these jobs
CREATE OR REPLACE FUNCTION awa.erase_items(p_operation uuid, p_ids bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
    erased record;
BEGIN
    FOR erased IN SELECT * FROM awa.blocks_with(p_operation, p_ids) LOOP
        UPDATE awa.batch_operation_blocks block
           SET error = NULL, before = NULL,
               befores = (SELECT array_agg(CASE WHEN own.job_offset <> ALL (erased.wanted)
                                                THEN coalesce(own.before, block.before) END)
                            FROM unnest(block.offsets, block.befores) own(job_offset, before))
         WHERE operation_id = p_operation AND first_id = erased.first_id;
    END LOOP;
END $$;

-- Deletes an operation's first blocks until they add up to p_most items, and returns their items'
-- number. A lower number means that no item is left.
-- index: batch_operation_blocks primary key
-- bound: p_most blocks
CREATE OR REPLACE FUNCTION awa.delete_items(p_operation uuid, p_most int) RETURNS bigint
LANGUAGE sql VOLATILE SET enable_seqscan = off SET enable_bitmapscan = off AS $$
    WITH first_blocks AS (
        SELECT first_id, size, sum(size) OVER (ORDER BY first_id) AS items
          FROM (SELECT first_id, coalesce(cardinality(offsets), 1) AS size
                  FROM awa.batch_operation_blocks WHERE operation_id = p_operation
                 ORDER BY first_id LIMIT p_most) block
    ), deleted AS (
        DELETE FROM awa.batch_operation_blocks
         WHERE operation_id = p_operation
           AND first_id = ANY (ARRAY(SELECT first_id FROM first_blocks WHERE items - size < p_most))
        RETURNING coalesce(cardinality(offsets), 1) AS size
    )
    SELECT coalesce(sum(size), 0) FROM deleted;
$$;
