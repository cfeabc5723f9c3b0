-- A function that changes the kind, the arguments or the concurrency key of jobs reads them with
-- awa.locked_rows, describes their new values with awa.edit_of, and passes that to awa.apply_edits.
-- The jobs keep their ids, states and positions. awa.undo_edits reverses any of them.

-- Returns one row: the edit that gives a job these values. Its `before` has the old value of
-- everything that changes, and a way to recognise the new one: `digest` for the arguments, and
-- instead_of_* for the others.
-- params: the job; why it is skipped, or null; its new kind and arguments (null: unchanged); its
--         unique key, concurrency key and limit after the edit
-- It is inlined, unless an argument contains a subquery.
CREATE OR REPLACE FUNCTION awa.edit_of(
    j awa.locked_row, p_skip_reason text, p_kind text, p_args json, p_unique_key bytea, p_key text,
    p_limit smallint)
RETURNS SETOF awa.job_edit
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT j.job_id, j.source, j.slot, j.address, j.lane_id, j.lane_seq, j.state, j.queue,
           j.attempt, j.unique_key, j.concurrency_key, p_unique_key, p_key, p_limit,
           -- A job in a lane was admitted under its old key and limit, so it must be admitted
           -- again.
           j.source = 'lane' AND p_key IS NOT NULL
               AND (p_key IS DISTINCT FROM j.concurrency_key OR p_limit < j.concurrency_limit),
           CASE j.state WHEN 'waiting_external' THEN j.state WHEN 'completed' THEN 'finished'
                ELSE p_skip_reason END,
           p_kind, p_args,
           CASE WHEN p_kind IS NULL THEN '{}'
                ELSE jsonb_build_object('kind', j.kind, 'instead_of_kind', p_kind) END
           || CASE WHEN p_unique_key <> j.unique_key THEN jsonb_build_object(
                       'unique_key', encode(j.unique_key, 'hex'),
                       'instead_of_unique_key', encode(p_unique_key, 'hex')) ELSE '{}' END
           || CASE WHEN p_limit IS DISTINCT FROM j.concurrency_limit THEN jsonb_build_object(
                       'concurrency_limit', j.concurrency_limit, 'instead_of_limit', p_limit)
                   ELSE '{}' END
           -- The key may come from the arguments, so it is only restored while they are the same.
           || CASE WHEN p_key IS DISTINCT FROM j.concurrency_key THEN jsonb_build_object(
                       'concurrency_key', j.concurrency_key,
                       'digest', awa.args_digest(coalesce(p_args, j.args))) ELSE '{}' END
           || CASE WHEN p_args IS NULL THEN '{}' ELSE jsonb_build_object(
                       'args', j.args::text, 'digest', awa.args_digest(p_args)) END;
END;

-- Returns the part of an item's `before` that may be shown. Digests would confirm a guess, and a
-- concurrency key may contain a hidden value. An edit of arguments is returned whole, because
-- core/query/redaction/shown.py recognises it by its digest, and masks it.
CREATE OR REPLACE FUNCTION awa.shown_before(p_before jsonb) RETURNS jsonb
LANGUAGE sql IMMUTABLE
    RETURN CASE WHEN p_before ? 'args' THEN p_before
                ELSE p_before - ARRAY['digest', 'unique_key', 'concurrency_key', 'instead_of_kind',
                                      'instead_of_unique_key', 'instead_of_limit'] END;

-- As awa.take_keys, with the results of awa.key_conflict.
CREATE OR REPLACE FUNCTION awa.refused_keys(p_ids bigint[], p_recipes bytea[], p_queues text[],
                                            p_states text[]) RETURNS SETOF awa.change_result
LANGUAGE sql VOLATILE AS $$
    SELECT c.* FROM awa.take_keys(p_ids, p_recipes, p_queues, p_states) t,
                    awa.key_conflict(t.job_id, t.holder) c;
$$;

-- Writes the edits of locked jobs, and updates their keys.
-- moves: available | scheduled | retryable | failed | cancelled -> the same
-- index: rows by address; unique_keys, dlq_entries and concurrency_admissions primary keys
-- bound: the given rows
-- Returns for each job moved, its skip_reason, or the result of awa.key_conflict.
CREATE OR REPLACE FUNCTION awa.apply_edits(p_edits awa.job_edit[]) RETURNS SETOF awa.change_result
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off
SET work_mem = '32MB' AS $$  -- so that a chunk's arguments aren't written to a temporary file
DECLARE
    own_txid constant xid8 := pg_current_xact_id();
    k record;
    refused awa.change_result[];
    freed bigint[];
BEGIN
    PERFORM awa.require_read_committed();
    PERFORM awa.prefer_lz4();  -- also for the items, which the caller writes
    SELECT array_agg(r) FILTER (WHERE e.skip_reason IS NOT NULL) AS skipped,
           bool_or(e.unique_key <> e.old_unique_key) AS changes_unique_keys,
           bool_or(num_nonnulls(e.old_key, e.concurrency_key) > 0) AS has_concurrency,
           bool_or(e.kind IS NOT NULL) AS renames
      INTO k
      FROM unnest(p_edits) e,
           awa.not_moved(e.job_id, e.skip_reason, CASE e.skip_reason WHEN 'not_editable'
               THEN 'a path doesn''t lead through objects and existing items' END) r;
    refused := k.skipped;
    IF k.changes_unique_keys THEN
        refused := refused || ARRAY(SELECT r FROM awa.exchange_unique_keys(p_edits) r);
    END IF;
    IF cardinality(refused) > 0 THEN
        RETURN QUERY SELECT * FROM unnest(refused);
        p_edits := ARRAY(SELECT e FROM unnest(p_edits) e
                          WHERE e.job_id NOT IN (SELECT r.job_id FROM unnest(refused) r));
    END IF;
    IF k.has_concurrency THEN freed := awa.freed_by_edits(p_edits); END IF;
    RETURN QUERY SELECT * FROM awa.write_edits(p_edits);
    -- First, so that they stay ahead of the jobs that get the freed places.
    IF freed <> '{}' THEN PERFORM awa.enter_lanes_of_keys(own_txid, freed); END IF;
    IF k.has_concurrency THEN PERFORM awa.follow_concurrency(own_txid, p_edits); END IF;
    -- Jobs that wait for a worker of their kind may have one now.
    IF k.renames THEN PERFORM awa.promote_known(cardinality(p_edits)); END IF;
END $$;

-- Takes the new unique keys of edited jobs, and releases their old ones. Returns the jobs that
-- can't have the new key, and keep the old one.
CREATE OR REPLACE FUNCTION awa.exchange_unique_keys(p_edits awa.job_edit[])
RETURNS SETOF awa.change_result
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    k record;
    refused awa.change_result[];
BEGIN
    SELECT array_agg(e.job_id) AS ids, array_agg(e.old_unique_key) AS old,
           array_agg(e.unique_key) AS new, array_agg(e.queue) AS queues,
           array_agg(e.state) AS states
      INTO k FROM unnest(p_edits) e
     WHERE e.skip_reason IS NULL AND e.unique_key <> e.old_unique_key;
    refused := ARRAY(SELECT r FROM awa.refused_keys(k.ids, k.new, k.queues, k.states) r);
    PERFORM awa.release_keys(array_agg(u.id), array_agg(u.uniqueness), array_agg(u.queue))
       FROM unnest(k.ids, k.old, k.queues) u(id, uniqueness, queue)
      WHERE u.id NOT IN (SELECT r.job_id FROM unnest(refused) r);
    RETURN QUERY SELECT * FROM unnest(refused);
END $$;

-- Returns the parked jobs that lose their concurrency key, and that no rule holds.
CREATE OR REPLACE FUNCTION awa.freed_by_edits(p_edits awa.job_edit[]) RETURNS bigint[]
LANGUAGE sql VOLATILE AS $$
    SELECT ARRAY(SELECT d.job_id FROM unnest(p_edits) e
                  CROSS JOIN LATERAL (SELECT x.job_id, x.held_by FROM awa.deferred_jobs x
                                       WHERE x.ctid = e.address OFFSET 0) d
                  WHERE e.source = 'deferred' AND e.state = 'available'
                    AND e.concurrency_key IS NULL AND d.held_by IS NULL);
$$;

-- Updates the rows of edited jobs. A job that will wait for a new place is reported as deferred.
CREATE OR REPLACE FUNCTION awa.write_edits(p_edits awa.job_edit[]) RETURNS SETOF awa.change_result
LANGUAGE plpgsql VOLATILE SET enable_hashjoin = off SET enable_mergejoin = off AS $$
BEGIN
    RETURN QUERY
    WITH edits AS MATERIALIZED (
        SELECT * FROM unnest(p_edits)
    ), ready AS (
        UPDATE awa.ready_entries r
           SET kind = coalesce(e.kind, r.kind), args = coalesce(e.args, r.args),
               unique_key = e.unique_key, concurrency_key = e.concurrency_key,
               concurrency_limit = e.concurrency_limit
          -- `+ 0` keeps the planner from choosing an index instead of the row address.
          FROM edits e WHERE e.source = 'lane' AND r.slot + 0 = e.slot AND r.ctid = e.address
    ), renamed AS (
        -- A range without a kind is read again: see awa.read_lane_kinds.
        INSERT INTO awa.lane_kinds (lane_id, read_to, kinds, seqs)
        SELECT e.lane_id, 0, '{NULL}', ARRAY[int8range(min(e.lane_seq), max(e.lane_seq) + 1)]
          FROM edits e WHERE e.source = 'lane' AND e.kind IS NOT NULL GROUP BY e.lane_id
    ), deferred AS (
        -- Assigning `args` fires the trigger forget_hold, so rules check held jobs again.
        UPDATE awa.deferred_jobs d
           SET kind = coalesce(e.kind, d.kind), args = coalesce(e.args, d.args),
               unique_key = e.unique_key, concurrency_key = e.concurrency_key,
               concurrency_limit = e.concurrency_limit,
               -- A job that waits for a worker that knows its arguments may have one now.
               run_at = CASE WHEN e.args IS NOT NULL AND d.unknown_until = d.run_at
                             THEN least(d.run_at, clock_timestamp()) ELSE d.run_at END,
               has_turn = CASE WHEN d.concurrency_key = e.concurrency_key THEN d.has_turn END,
               -- An available row needs a key or a holder until the caller puts it into its lane.
               held_by = coalesce(d.held_by, CASE WHEN e.state = 'available'
                   AND e.concurrency_key IS NULL THEN '00000000000000000000000000000000'::uuid END)
          FROM edits e WHERE e.source = 'deferred' AND d.ctid = e.address
    ), ended AS (
        UPDATE awa.finished_jobs f
           SET kind = coalesce(e.kind, f.kind), args = coalesce(e.args, f.args),
               unique_key = e.unique_key, concurrency_key = e.concurrency_key,
               concurrency_limit = e.concurrency_limit
          FROM edits e WHERE e.source = 'finished' AND f.ctid = e.address
    ), letters AS (
        UPDATE awa.dlq_entries q SET kind = e.kind
          FROM edits e WHERE e.state = 'failed' AND e.kind IS NOT NULL AND q.job_id = e.job_id
    )
    SELECT r.* FROM edits e, awa.moved(
           e.job_id, e.before, e.lane_id, CASE WHEN NOT e.needs_place THEN e.lane_seq END,
           CASE WHEN NOT e.needs_place THEN e.slot END, e.attempt) r;
END $$;

-- Updates the places of edited jobs whose concurrency key or limit may have changed.
-- moves: available (parked) -> available; available -> available (parked)
-- params: the transaction id, taken before any position is drawn; the edits that were written
CREATE OR REPLACE FUNCTION awa.follow_concurrency(p_txid xid8, p_edits awa.job_edit[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    k record;
BEGIN
    SELECT array_agg(e.job_id) FILTER (WHERE e.changes_key) AS leaving,
           array_agg(e.old_key) FILTER (WHERE e.changes_key) AS left_keys,
           array_agg(e.lane_id) FILTER (WHERE e.needs_place) AS lanes,
           array_agg(e.lane_seq) FILTER (WHERE e.needs_place) AS seqs,
           array_agg(e.slot) FILTER (WHERE e.needs_place) AS slots,
           array_agg(e.concurrency_key) FILTER (WHERE e.state = 'available') AS to_admit
      INTO k FROM (SELECT x.*, x.old_key IS DISTINCT FROM x.concurrency_key AS changes_key
                     FROM unnest(p_edits) x) e;
    IF k.leaving IS NOT NULL THEN
        PERFORM awa.release_places(p_txid, k.leaving, k.left_keys);
        PERFORM awa.retake_permits(k.leaving);
    END IF;
    IF k.lanes IS NOT NULL THEN
        PERFORM awa.apply_changes(ARRAY(
            SELECT c FROM awa.locked_jobs(NULL, k.lanes, k.seqs, k.slots) j,
                          awa.change_of(j, 'available', j.run_at) c));
    END IF;
    PERFORM awa.admit(p_txid, k.to_admit || ARRAY(SELECT e.old_key FROM unnest(p_edits) e
                                                 WHERE e.source <> 'lane'));
END $$;

-- Changes the arguments of locked jobs, and their keys with them.
-- moves: the moves of awa.apply_edits
-- index: the indexes of awa.locked_rows and awa.apply_edits
-- bound: the given rows
-- params: the result of awa.lock_jobs_set in this transaction; the spec of edit_args
-- Returns the same as awa.apply_edits. Jobs are skipped as noop, not_editable or workflow_started.
CREATE OR REPLACE FUNCTION awa.edit_arguments(
    p_ids bigint[], p_lanes int[], p_seqs bigint[], p_slots smallint[], p_spec jsonb)
RETURNS SETOF awa.change_result
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
    outside constant bigint[] := awa.outside_lanes(p_ids, p_lanes);
    started constant bigint[] := awa.with_journal(p_ids);
    steps record;
BEGIN
    IF p_spec ? 'rename' THEN
        PERFORM awa.note_renames(outside, p_lanes, p_seqs, p_slots, p_spec -> 'rename');
    END IF;
    SELECT * INTO steps FROM awa.edit_steps(p_spec);
    RETURN QUERY SELECT * FROM awa.apply_edits(ARRAY(
        SELECT e FROM awa.locked_rows(outside, p_lanes, p_seqs, p_slots) j
         -- `to_json` decompresses a value once, instead of wherever it is used.
         CROSS JOIN LATERAL (SELECT o.args AS old, awa.edited_args(
                                        o.args, steps.paths, steps.sources, steps.new_values) AS new
                               FROM (SELECT to_json(j.args) AS args OFFSET 0) o OFFSET 0) a
         CROSS JOIN LATERAL (SELECT
               awa.changed_recipe(j.unique_key, j.kind, j.kind, a.old, a.new) AS uniqueness,
               awa.edited_key(j.concurrency_key, j.kind, a.old, a.new) AS key,
               CASE WHEN (j.metadata ? '_awa_awaits' OR j.job_id IN (SELECT unnest(started)))
                         AND NOT awa.keeps_journal(j.job_id, j.kind, a.old, p_spec)
                         THEN 'workflow_started'
                    WHEN a.new IS NULL THEN 'not_editable'
                    WHEN a.new::text = a.old::text THEN 'noop' END AS skip_reason OFFSET 0) n
         CROSS JOIN LATERAL awa.edit_of(
               j, n.skip_reason, NULL, a.new, coalesce(n.uniqueness, j.unique_key),
               coalesce(n.key, j.concurrency_key), j.concurrency_limit) e));
END $$;

-- Returns why an edit can't be undone, or null if it can. The undo and its preview both use it.
-- params: `before`, attempt and time of the edit's item; then the job's current values
CREATE OR REPLACE FUNCTION awa.edit_undo_skip_reason(
    p_before jsonb, p_attempt smallint, p_at timestamptz, p_kind text, p_args json,
    p_limit smallint, p_now_attempt smallint, p_replaced_at timestamptz) RETURNS text
LANGUAGE sql STABLE
    RETURN CASE WHEN p_before IS NULL THEN 'forgotten'
                WHEN p_attempt <> p_now_attempt OR p_replaced_at > p_at
                     OR p_before ->> 'instead_of_kind' <> p_kind
                     OR p_before -> 'instead_of_limit' <> coalesce(to_jsonb(p_limit), 'null')
                     OR p_before ? 'digest'
                        AND (p_before -> 'digest')::bigint <> awa.args_digest(p_args)
                     THEN 'changed_since' END;

-- Restores the values that locked jobs had before an operation edited them.
-- moves: the moves of awa.apply_edits
-- index: batch_operation_blocks primary key; the indexes of awa.locked_rows and awa.apply_edits
-- bound: the given rows
-- params: the operation to undo; the result of awa.lock_jobs_set in this transaction
-- Returns the same as awa.apply_edits. Jobs are skipped as workflow_started, or as
-- awa.edit_undo_skip_reason says.
CREATE OR REPLACE FUNCTION awa.undo_edits(
    p_operation uuid, p_ids bigint[], p_lanes int[], p_seqs bigint[], p_slots smallint[])
RETURNS SETOF awa.change_result
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off
SET work_mem = '32MB' AS $$
DECLARE
    outside constant bigint[] := awa.outside_lanes(p_ids, p_lanes);
    started constant bigint[] := awa.with_journal(p_ids);
    spec constant jsonb := (SELECT b.spec FROM awa.batch_operations b WHERE b.id = p_operation);
BEGIN
    RETURN QUERY SELECT * FROM awa.apply_edits(ARRAY(
        SELECT e FROM awa.locked_rows(outside, p_lanes, p_seqs, p_slots) j
          -- A full join is never a nested loop. `|| '{}'` decompresses the value once.
          FULL JOIN (SELECT x.job_id, x.before || '{}' AS before, x.attempt, x.processed_at
                       FROM awa.items_of(p_operation, p_ids) x OFFSET 0) i ON i.job_id = j.job_id
         CROSS JOIN LATERAL (SELECT
               i.before ->> 'kind' AS kind, (i.before ->> 'args')::json AS args,
               CASE WHEN i.before ? 'concurrency_limit'
                    THEN (i.before ->> 'concurrency_limit')::smallint
                    ELSE j.concurrency_limit END AS most OFFSET 0) o
         CROSS JOIN LATERAL (SELECT
               -- Another edit has changed the key since, so the stored one is outdated.
               CASE WHEN decode(i.before ->> 'instead_of_unique_key', 'hex') <> j.unique_key
                    THEN awa.changed_recipe(j.unique_key, j.kind, coalesce(o.kind, j.kind), j.args,
                                            coalesce(o.args, j.args))
                    ELSE decode(i.before ->> 'unique_key', 'hex') END AS uniqueness,
               CASE WHEN o.args IS NOT NULL AND (j.metadata ? '_awa_awaits'
                                                 OR j.job_id IN (SELECT unnest(started)))
                         AND NOT awa.keeps_journal(j.job_id, j.kind, o.args, spec)
                         THEN 'workflow_started'
                    ELSE awa.edit_undo_skip_reason(
                        i.before, i.attempt, i.processed_at, j.kind, j.args, j.concurrency_limit,
                        j.attempt, j.replaced_at) END AS skip_reason OFFSET 0) n
         CROSS JOIN LATERAL awa.edit_of(
               j, n.skip_reason, o.kind, o.args, coalesce(n.uniqueness, j.unique_key),
               CASE WHEN o.most IS NOT NULL
                    THEN coalesce(i.before ->> 'concurrency_key', j.concurrency_key) END, o.most) e
         WHERE coalesce(j.job_id, 0) > 0));
END $$;

-- Returns the rows of the running jobs among those that the chunk of an edit couldn't lock.
-- index: ready_entries (job_id); the indexes of awa.explain_not_waiting
-- bound: the given rows
-- params: these jobs; the jobs that the chunk has skipped already
CREATE OR REPLACE FUNCTION awa.running_rows(p_ids bigint[], p_skipped bigint[])
RETURNS TABLE (job_id bigint, kind text, args json, concurrency_key text,
               concurrency_limit smallint)
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off AS $$
BEGIN
    IF cardinality(p_ids) = 0 THEN RETURN; END IF;
    RETURN QUERY
    SELECT entry.job_id, entry.kind, entry.args, entry.concurrency_key, entry.concurrency_limit
      FROM awa.explain_not_waiting(ARRAY(SELECT unnest(p_ids) EXCEPT SELECT unnest(p_skipped))) job
     CROSS JOIN LATERAL (SELECT stored.* FROM awa.ready_entries stored
                          WHERE stored.job_id = job.job_id
                          ORDER BY stored.lane_seq + 0 DESC LIMIT 1) entry
     WHERE job.reason = 'claimed';
END $$;

-- Returns the result of an edit for a running job, or none while the edit waits for the attempt.
-- index: batch_operations primary key
-- params: the edit; the job, and whether it has the new values already
-- Without a result, the job's item stays pending, so a later pass changes the job if its attempt
-- has failed. The pauses after the first ten passes add up to 31 s: see run/chunk.py.
CREATE OR REPLACE FUNCTION awa.skip_running(p_operation uuid, p_id bigint, p_is_unchanged boolean)
RETURNS SETOF awa.change_result
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    waits_max_passes constant int := 10;
BEGIN
    IF p_is_unchanged THEN
        RETURN QUERY SELECT * FROM awa.not_moved(p_id, 'noop');
    ELSIF (SELECT (own.cursor ->> 'pass')::int FROM awa.batch_operations own
            WHERE own.id = p_operation) > waits_max_passes THEN
        RETURN QUERY SELECT * FROM awa.not_moved(p_id, 'claimed');
    END IF;
END $$;
