-- Only this folder knows how the items of operations are stored.
--
-- A row of awa.batch_operation_blocks is a *block*: items of one operation that have the same
-- result, and whose job IDs lie in one aligned range of 64. A range can have several blocks, and an
-- item is in exactly one. `first_id` is the lowest job ID, and `offsets` has the place of each job
-- in the range. A value that differs between the items is in a parallel array, such as `befores`. A
-- shared value is in the plain column, such as `before`. A block of one item has no arrays.
--
--   to read                    use
--   one job's item             awa.item_of
--   the items of some jobs     awa.items_of, awa.items_between, awa.items_within
--   a page by job ID           awa.items_after, awa.items_up_to
--   all items of an operation  the view awa.batch_operation_items
--
-- No index serves a condition on the view's job_id.

-- Returns the lowest ID of a job's range.
CREATE OR REPLACE FUNCTION awa.range_start(p_job bigint) RETURNS bigint
LANGUAGE sql IMMUTABLE PARALLEL SAFE RETURN p_job & -64;

-- Returns the highest ID of a job's range.
CREATE OR REPLACE FUNCTION awa.range_end(p_job bigint) RETURNS bigint
LANGUAGE sql IMMUTABLE PARALLEL SAFE RETURN p_job | 63;

-- Returns the place of a job in its range.
CREATE OR REPLACE FUNCTION awa.range_offset(p_job bigint) RETURNS smallint
LANGUAGE sql IMMUTABLE PARALLEL SAFE RETURN (p_job & 63)::smallint;

-- Returns the offsets of a block's items, also for a block of one.
CREATE OR REPLACE FUNCTION awa.block_offsets(p_first_id bigint, p_offsets smallint[])
RETURNS smallint[]
LANGUAGE sql IMMUTABLE PARALLEL SAFE
    RETURN coalesce(p_offsets, ARRAY[awa.range_offset(p_first_id)]);

-- Returns the job that an item has changed. For a rerun, that is the copy.
CREATE OR REPLACE FUNCTION awa.changed_job(p_job_id bigint, p_before jsonb) RETURNS bigint
LANGUAGE sql IMMUTABLE PARALLEL SAFE
    RETURN coalesce((p_before -> 'copy_id')::bigint, p_job_id);

-- The items, each with the key of its block. An item with a copy has a block of its own, so
-- changed_id needn't read `befores`.
CREATE OR REPLACE VIEW awa.block_items AS
SELECT block.operation_id,
       awa.range_start(block.first_id) + own.job_offset AS job_id,
       block.state, block.error, block.processed_at, block.reason, block.lane_id,
       coalesce(own.lane_seq, block.lane_seq) AS lane_seq,
       block.slot,
       coalesce(own.before, block.before) AS before,
       block.attempt,
       coalesce(own.found_seq, block.found_seq) AS found_seq,
       coalesce(own.found_deferred_at, block.found_deferred_at) AS found_deferred_at,
       awa.changed_job(awa.range_start(block.first_id) + own.job_offset, block.before)
           AS changed_id,
       block.first_id,
       awa.block_offsets(block.first_id, block.offsets) AS offsets
  FROM awa.batch_operation_blocks block
 CROSS JOIN LATERAL (
       SELECT unnest(awa.block_offsets(block.first_id, block.offsets)), unnest(block.lane_seqs),
              unnest(block.befores), unnest(block.found_seqs), unnest(block.found_deferred_ats)
       ) own(job_offset, lane_seq, before, found_seq, found_deferred_at);

-- One row for each job of each operation.
--   lane_id, lane_seq, slot       where the scan found the job, which is only a hint, and later
--                                 where the operation left it. For a deferred job, lane_id only
--                                 gives its queue and priority, and `attempt` its attempts.
--   found_seq, found_deferred_at  where the job was before the change: see awa.earlier_places
--   changed_id                    the job, or the copy that a rerun has made of it
CREATE OR REPLACE VIEW awa.batch_operation_items AS
SELECT operation_id, job_id, state, error, processed_at, reason, lane_id, lane_seq, slot, before,
       attempt, found_seq, found_deferred_at, changed_id
  FROM awa.block_items;

-- Returns an operation's item for one job, or no row. It is inlined.
-- index: batch_operation_blocks primary key
-- bound: the blocks of one range
CREATE OR REPLACE FUNCTION awa.item_of(p_operation uuid, p_job bigint)
RETURNS SETOF awa.batch_operation_items
LANGUAGE sql STABLE PARALLEL SAFE BEGIN ATOMIC
    SELECT operation_id, p_job, state, error, processed_at, reason, lane_id,
           coalesce(lane_seqs[place], lane_seq), slot, coalesce(befores[place], before), attempt,
           coalesce(found_seqs[place], found_seq),
           coalesce(found_deferred_ats[place], found_deferred_at), awa.changed_job(p_job, before)
      FROM (SELECT *, array_position(offsets, awa.range_offset(p_job)) AS place
              FROM awa.batch_operation_blocks
             WHERE operation_id = p_operation AND first_id BETWEEN awa.range_start(p_job) AND p_job
               AND awa.range_offset(p_job) = ANY (awa.block_offsets(first_id, offsets))
             ORDER BY first_id DESC
             LIMIT 1) block;
END;

-- Returns the ranges of some jobs, each with the offsets of its jobs. It is inlined.
CREATE OR REPLACE FUNCTION awa.id_ranges(p_ids bigint[])
RETURNS TABLE (start bigint, offsets smallint[])
LANGUAGE sql IMMUTABLE PARALLEL SAFE BEGIN ATOMIC
    SELECT awa.range_start(id), array_agg(awa.range_offset(id))
      FROM (SELECT unnest(p_ids)) job(id)
     GROUP BY 1
     ORDER BY 1;
END;

-- Returns an operation's items for some jobs, in any order.
-- index: batch_operation_blocks primary key
-- bound: the blocks in the ranges of these jobs
CREATE OR REPLACE FUNCTION awa.items_of(p_operation uuid, p_ids bigint[])
RETURNS SETOF awa.batch_operation_items
LANGUAGE plpgsql STABLE PARALLEL SAFE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
BEGIN
    RETURN QUERY
    SELECT item.*
      FROM awa.id_ranges(p_ids) wanted
     CROSS JOIN LATERAL (
           SELECT operation_id, job_id, state, error, processed_at, reason, lane_id, lane_seq, slot,
                  before, attempt, found_seq, found_deferred_at, changed_id
             FROM awa.block_items
            WHERE operation_id = p_operation
              AND first_id BETWEEN wanted.start AND awa.range_end(wanted.start)
              AND offsets && wanted.offsets AND awa.range_offset(job_id) = ANY (wanted.offsets)
           OFFSET 0) item;
END $$;

-- Returns an operation's items from one job ID to another, both included, in any order. It is
-- inlined.
-- index: batch_operation_blocks primary key
-- bound: these items, and the others in the ranges of both IDs
CREATE OR REPLACE FUNCTION awa.items_between(p_operation uuid, p_low bigint, p_high bigint)
RETURNS SETOF awa.batch_operation_items
LANGUAGE sql STABLE PARALLEL SAFE BEGIN ATOMIC
    SELECT operation_id, job_id, state, error, processed_at, reason, lane_id, lane_seq, slot,
           before, attempt, found_seq, found_deferred_at, changed_id
      FROM awa.block_items
     WHERE operation_id = p_operation AND first_id BETWEEN awa.range_start(p_low) AND p_high
       AND job_id BETWEEN p_low AND p_high
    OFFSET 0;
END;

-- Returns an operation's items for a set of job IDs, in any order. It is inlined.
-- index: batch_operation_blocks primary key
-- bound: the items in the ranges of these jobs
CREATE OR REPLACE FUNCTION awa.items_within(p_operation uuid, p_ids int8multirange)
RETURNS SETOF awa.batch_operation_items
LANGUAGE sql STABLE PARALLEL SAFE BEGIN ATOMIC
    SELECT item.*
      FROM unnest((SELECT range_agg(int8range(awa.range_start(lower(span)),
                                              awa.range_end(upper(span) - 1), '[]'))
                     FROM unnest(p_ids) span)) ranges,
           awa.items_between(p_operation, lower(ranges), upper(ranges) - 1) item
     WHERE item.job_id <@ (SELECT p_ids);
END;

-- Returns a job ID up to which at least p_rows items follow p_after, or null if the operation may
-- have fewer. Only the items with the given state and reason count (null: any).
-- index: batch_operation_blocks primary key
-- bound: the blocks up to that ID
CREATE OR REPLACE FUNCTION awa.end_of_items(
    p_operation uuid, p_after bigint, p_rows bigint, p_state text DEFAULT NULL,
    p_reason text DEFAULT NULL)
RETURNS bigint
LANGUAGE plpgsql STABLE PARALLEL SAFE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
BEGIN
    RETURN (SELECT awa.range_end(first_id)
              FROM (SELECT first_id, sum(coalesce(cardinality(offsets), 1))
                                     OVER (ORDER BY first_id ROWS UNBOUNDED PRECEDING) AS items
                      FROM awa.batch_operation_blocks
                     WHERE operation_id = p_operation AND first_id > p_after
                       AND (p_state IS NULL OR state = p_state)
                       AND (p_reason IS NULL OR reason = p_reason)) block
             WHERE items >= p_rows
             LIMIT 1);
END $$;

-- Returns an operation's next items by job ID, with the given state and reason (null: any).
-- index: batch_operation_blocks primary key
-- bound: p_rows items, and the blocks with other results between them
CREATE OR REPLACE FUNCTION awa.items_after(
    p_operation uuid, p_after bigint, p_rows bigint, p_state text DEFAULT NULL,
    p_reason text DEFAULT NULL)
RETURNS SETOF awa.batch_operation_items
LANGUAGE plpgsql STABLE PARALLEL SAFE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
    last_id constant bigint := coalesce(
        awa.end_of_items(p_operation, p_after, p_rows, p_state, p_reason), 9223372036854775807);
BEGIN
    RETURN QUERY
    -- Unlike with awa.items_between, the blocks with other results aren't unpacked.
    SELECT operation_id, job_id, state, error, processed_at, reason, lane_id, lane_seq, slot,
           before, attempt, found_seq, found_deferred_at, changed_id
      FROM awa.block_items
     WHERE operation_id = p_operation AND first_id BETWEEN awa.range_start(p_after) AND last_id
       AND job_id > p_after AND (p_state IS NULL OR state = p_state)
       AND (p_reason IS NULL OR reason = p_reason)
     ORDER BY job_id
     LIMIT p_rows;
END $$;

-- Returns an operation's last items up to a job ID (null: any), the highest ID first.
-- index: batch_operation_blocks primary key
-- bound: p_rows items, and two ranges
CREATE OR REPLACE FUNCTION awa.items_up_to(p_operation uuid, p_last bigint, p_rows bigint)
RETURNS SETOF awa.batch_operation_items
LANGUAGE plpgsql STABLE PARALLEL SAFE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
    last_id constant bigint := coalesce(p_last, 9223372036854775807);
    lowest_id constant bigint := coalesce((
        SELECT first_id
          FROM (SELECT first_id, sum(coalesce(cardinality(offsets), 1))
                                 OVER (ORDER BY first_id DESC ROWS UNBOUNDED PRECEDING) AS items
                  FROM awa.batch_operation_blocks
                 WHERE operation_id = p_operation AND first_id < awa.range_start(last_id)) block
         WHERE items >= p_rows
         LIMIT 1), 0);
BEGIN
    RETURN QUERY
    SELECT * FROM awa.items_between(p_operation, lowest_id, last_id)
     ORDER BY job_id DESC
     LIMIT p_rows;
END $$;
