-- Returns an operation for its steps. They compare no ids, so its filter keeps only the first id.
-- A runner that can't write blocks of items gets an error, right after it has locked the operation.
-- It treats that as a problem of the database: it logs it, changes nothing, and tries again later.
CREATE OR REPLACE FUNCTION awa.for_chunks(p_operation awa.batch_operations)
RETURNS awa.batch_operations
LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF p_operation.id IS NOT NULL AND awa.is_older_leader(64) THEN
        RAISE EXCEPTION 'operation % waits for a maintenance leader of Awa 3.0 or newer; '
                        'finish the upgrade', p_operation.id USING ERRCODE = '55000';
    END IF;
    IF p_operation.state = 'running' AND p_operation.filter ? 'ids' THEN
        p_operation.filter := p_operation.filter - 'ids' || jsonb_build_object(
            'ids', jsonb_path_query_array(p_operation.filter, '$.ids[0]'));
    END IF;
    RETURN p_operation;
END $$;

-- Takes the next pending items of an operation and locks their jobs.
-- index: batch_operation_blocks primary key; the indexes of awa.lock_jobs_set and
--        awa.overruled_jobs
-- bound: reads about p_walk items, and takes up to p_rows of them
-- params: the operation and its cursor; whether to lock ended jobs, too; the wait if this chunk
--         ends a pass
-- Leaves the chunk in an SQL cursor of the transaction, so that the next statement gets it without
-- a round trip or a conversion to text. A new pass begins at the first item that couldn't be
-- locked. A pending item with an attempt belongs to a job that has completed in its lane, which
-- can't change and needs no lock.
CREATE OR REPLACE FUNCTION awa.pick_chunk(
    p_id uuid, p_cursor jsonb, p_walk int, p_rows int, p_ended boolean, p_pause_s float8)
RETURNS void
LANGUAGE plpgsql VOLATILE SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    after_id constant bigint := coalesce(p_cursor ->> 'after', '0');
    pass constant int := p_cursor ->> 'pass';
    first_unlocked_id bigint := p_cursor ->> 'again';  -- where the next pass will begin
    last_read_id bigint := awa.end_of_items(p_id, after_id, p_walk);  -- null: the pass ends
    chunk refcursor := 'awa_chunk';
    items record;
    jobs record;
BEGIN
    PERFORM set_config('awa.in_bulk', 'on', true);  -- see awa.report_failed_children

    -- 1. Take the next pending items.
    SELECT coalesce(array_agg(job_id), '{}') AS ids,
           array_agg(lane_id) AS lanes,
           array_agg(lane_seq) AS seqs,
           array_agg(slot) AS slots,
           array_agg(job_id) FILTER (WHERE attempt IS NOT NULL) AS completed
      INTO items
      FROM (SELECT *
              FROM awa.items_between(p_id, after_id + 1,
                                     coalesce(last_read_id, 9223372036854775807))
             WHERE state = 'pending'
             ORDER BY job_id
             LIMIT p_rows) item;
    last_read_id := coalesce(items.ids[p_rows], last_read_id);

    -- 2. Lock their jobs.
    jobs := awa.without_jobs(items.ids, items.lanes, items.seqs, items.slots, items.completed);
    jobs := awa.lock_jobs_set(jobs.ids, jobs.lanes, jobs.seqs, jobs.slots, p_ended);
    first_unlocked_id := least(first_unlocked_id, jobs.rest[1]);

    -- 3. Skip the jobs about which somebody has decided otherwise. This follows the locks, so that
    -- it sees every decision.
    INSERT INTO awa.announced_skips (operation_id, job_id, reason, detail)
    SELECT p_id, job.job_id, job.reason,
           CASE job.reason WHEN 'cancelled_again' THEN awa.who_reselected(job.job_id) END
      FROM awa.overruled_jobs(p_id, jobs.ids) job
    ON CONFLICT DO NOTHING;

    -- 4. Leave the chunk for awa.picked_chunk.
    OPEN chunk NO SCROLL FOR
    SELECT cardinality(items.ids), items.ids,
           jobs.ids, jobs.lanes, jobs.seqs, jobs.slots,
           jobs.rest || items.completed,
           jsonb_strip_nulls(CASE WHEN last_read_id IS NULL
               THEN jsonb_build_object('after', coalesce(first_unlocked_id, 1) - 1,
                                       'pass', coalesce(pass, 1) + 1)
               ELSE jsonb_build_object('after', last_read_id,
                                       'pass', pass,
                                       'again', first_unlocked_id) END),
           CASE WHEN last_read_id IS NULL THEN p_pause_s END;
END $$;

-- Returns the chunk of awa.pick_chunk, once: its items, the result of awa.lock_jobs_set, the
-- operation's next cursor, and the wait before the next chunk.
CREATE OR REPLACE FUNCTION awa.picked_chunk(
    OUT taken int, OUT items bigint[], OUT ids bigint[], OUT lanes int[], OUT seqs bigint[],
    OUT slots smallint[], OUT rest bigint[], OUT cursor jsonb, OUT pause_s float8)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    chunk refcursor := 'awa_chunk';
BEGIN
    FETCH chunk INTO taken, items, ids, lanes, seqs, slots, rest, cursor, pause_s;
    CLOSE chunk;
END $$;

-- Returns a started cancel or erase operation that hasn't reached this job yet.
-- index: the indexes of the active batch_operations; batch_operation_blocks primary key
-- bound: one item for each active operation
CREATE OR REPLACE FUNCTION awa.removal_of(p_job bigint) RETURNS uuid
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
    o record;
BEGIN
    FOR o IN SELECT b.id, b.undo_of IS NOT NULL AS is_undo,
                    coalesce(b.spec ->> 'op_kind', b.op_kind) AS op_kind
               FROM awa.batch_operations b WHERE b.state IN ('running', 'paused') LOOP
        IF ((o.op_kind, o.is_undo) = ('cancel', false)
            OR (o.op_kind, o.is_undo) IN (SELECT c.op_kind, c.is_undo
                                            FROM awa.covered_by('cancel') c))
           AND (SELECT i.state FROM awa.item_of(o.id, p_job) i) = 'pending' THEN
            RETURN o.id;
        END IF;
    END LOOP;
    RETURN NULL;
END $$;

-- Returns how far an operation is, and the time from which it computes due times.
-- params: the operation, and the seconds over which it spreads its jobs (null: it doesn't)
-- A spread begins with the first chunk. If the operation falls behind it, for example during a
-- pause, the rest is postponed, because overdue jobs would all start at once.
CREATE OR REPLACE FUNCTION awa.progress_of(
    p_id uuid, p_spread_s float8,
    OUT done bigint, OUT total bigint, OUT started_at timestamptz, OUT spread_from timestamptz)
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    SELECT o.processed + o.skipped + o.errored, o.total_matched, o.started_at, o.spread_from
      INTO done, total, started_at, spread_from FROM awa.batch_operations o WHERE o.id = p_id;
    IF p_spread_s > 0 THEN
        spread_from := greatest(spread_from, now() - awa.spread(p_spread_s, done, total));
    END IF;
    started_at := least(coalesce(spread_from, started_at), now());
END $$;

-- Adds the results of a chunk to its operation, which the caller has locked. Returns for how long
-- the jobs were locked, and the longest time that another session has waited for them.
-- params: p_sums has one object for each state and reason of the items; see also awa.picked_chunk
CREATE OR REPLACE FUNCTION awa.account_chunk(
    p_id uuid, p_runner uuid, p_sums jsonb, p_taken int, p_cursor jsonb, p_pause_s float8,
    p_spread_from timestamptz,
    OUT operation awa.batch_operations, OUT locked_s float8, OUT awaited_s float8)
LANGUAGE plpgsql VOLATILE SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    now_ constant timestamptz := clock_timestamp();
BEGIN
    locked_s := extract(epoch FROM now_ - statement_timestamp());
    SELECT coalesce(extract(epoch FROM now_ - min(l.waitstart)), 0) INTO awaited_s FROM pg_locks l
     WHERE l.transactionid = pg_current_xact_id()::xid AND NOT l.granted;
    WITH sums AS (
        SELECT *
          FROM jsonb_to_recordset(p_sums) s(state text, reason text, items int, last_id bigint)
    )
    UPDATE awa.batch_operations b
       SET processed = b.processed + c.processed,
           skipped = b.skipped + c.skipped,
           errored = b.errored + c.errored,
           last_error = coalesce((SELECT format('job %s: %s', s.last_id, s.reason) FROM sums s
                                   WHERE s.state = 'errored' ORDER BY s.last_id DESC LIMIT 1),
                                 b.last_error),
           cursor = p_cursor,
           runner_instance = p_runner,
           spread_from = p_spread_from,
           chunks = CASE WHEN p_taken = 0 THEN b.chunks ELSE awa.note_chunk(
               b.chunks,
               (100 * extract(epoch FROM now_ - coalesce(b.started_at, b.submitted_at)))::bigint,
               c.processed + c.skipped + c.errored, (1000 * locked_s)::bigint) END,
           wait_until = now_ + make_interval(secs => p_pause_s),
           -- Counted from the start of the chunk, so that its duration is part of the wait.
           paced_until = transaction_timestamp()
               + make_interval(secs => p_taken::float8 / b.max_rows_per_second),
           updated_at = now_
      FROM (SELECT coalesce(sum(items) FILTER (WHERE state = 'processed'), 0) AS processed,
                   coalesce(sum(items) FILTER (WHERE state = 'skipped'), 0) AS skipped,
                   coalesce(sum(items) FILTER (WHERE state = 'errored'), 0) AS errored
              FROM sums) c
     WHERE b.id = p_id
    RETURNING b.* INTO operation;
    operation := awa.for_chunks(operation);
END $$;
