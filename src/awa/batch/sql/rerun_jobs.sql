-- Returns the metadata of a job's copy, without the keys that describe what happened to the
-- original, its checkpoint (see core/checkpoint.py), and a limit that will have passed.
CREATE OR REPLACE FUNCTION awa.copy_metadata(p_original bigint, p_metadata jsonb, p_now timestamptz,
                                             p_run_at timestamptz) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
DECLARE
    note constant jsonb := p_metadata -> '_awa_checkpoint';
    kept jsonb := p_metadata;
BEGIN
    IF note @> '{"added": [], "replaced": {}}' THEN
        kept := (kept - ARRAY(SELECT jsonb_array_elements_text(note -> 'added')))
                || (note -> 'replaced');
    END IF;
    kept := kept - ('{_awa_progress,_awa_callback,_awa_trace,_awa_original_queue,_awa_checkpoint,'
        '_awa_original_priority,_awa_parent,_awa_awaits,_awa_enqueued_by,_awa_keep,'
        '_awa_interruptions,_awa_interrupted_at,_awa_resumes,_awa_turn}')::text[];
    IF awa.is_expired(kept, p_now, coalesce(p_run_at, p_now)) THEN
        kept := kept - '_awa_expires';
    END IF;
    RETURN kept || jsonb_build_object('_awa_rerun_of', p_original);
END $$;

-- Returns the values for a copy of each given completed or failed job, by id. It is inlined.
-- index: the indexes of awa.lane_states_of; finished_jobs and queue_meta primary keys
-- params: as awa.rerun_jobs, and the time
CREATE OR REPLACE FUNCTION awa.planned_copies(
    p_ids bigint[], p_queue text, p_priority int, p_spread_s float8, p_done bigint, p_total bigint,
    p_start timestamptz, p_now timestamptz)
RETURNS TABLE (original bigint, queue text, priority int, shards int, run_at timestamptz,
               max_attempts smallint, route_shard smallint, kind text, args json, tags text[],
               metadata jsonb, unique_key bytea, route_key bytea, concurrency_key text,
               concurrency_limit smallint, parent_step bigint, replaced_at timestamptz)
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT o.job_id, coalesce(p_queue, o.queue), coalesce(p_priority, o.priority),
           coalesce(m.enqueue_shards, 1)::int, s.run_at, o.max_attempts, o.route_shard, o.kind,
           o.args, o.tags,
           CASE WHEN o.metadata IS NULL THEN jsonb_build_object('_awa_rerun_of', o.job_id)
                ELSE awa.copy_metadata(o.job_id, o.metadata, p_now, s.run_at) END,
           o.unique_key, o.route_key, o.concurrency_key, o.concurrency_limit,
           NULL::bigint, NULL::timestamptz  -- a workflow must not count a copy of its child
      FROM (SELECT r.job_id, s.queue, s.priority, r.max_attempts, r.route_shard, r.kind, r.args,
                   r.tags, r.metadata, r.kept_columns
              FROM awa.lane_states_of(p_ids) s
             CROSS JOIN LATERAL (SELECT e.* FROM awa.ready_entries e
                                  WHERE e.slot = s.slot AND e.ctid = s.address OFFSET 0) r
             WHERE s.state = 'completed'
            UNION ALL
            SELECT f.job_id, f.queue, f.priority, f.max_attempts, f.route_shard, f.kind, f.args,
                   f.tags, f.metadata, f.kept_columns
              FROM (SELECT x.* FROM awa.finished_jobs x WHERE x.job_id = ANY (p_ids) OFFSET 0) f
             WHERE f.state IN ('completed', 'failed')) o
      LEFT JOIN awa.queue_meta m ON m.queue = coalesce(p_queue, o.queue)
     CROSS JOIN LATERAL (SELECT CASE WHEN p_spread_s > 0 THEN p_start + awa.spread(
           p_spread_s, p_done + width_bucket(o.job_id, p_ids) - 1, p_total) END AS run_at) s
     ORDER BY o.job_id OFFSET 0;
END;

-- As awa.refused_keys, for copies. An original that still holds its key hands it to its copy.
-- params: the originals; then as awa.take_keys
CREATE OR REPLACE FUNCTION awa.take_keys_of_copies(
    p_originals bigint[], p_ids bigint[], p_recipes bytea[], p_queues text[], p_states text[])
RETURNS SETOF awa.change_result
LANGUAGE sql VOLATILE AS $$
    UPDATE awa.unique_keys u SET job_id = n.id
      FROM unnest(p_originals, p_ids, p_recipes, p_queues, p_states)
           n(original, id, uniqueness, queue, state)
     WHERE awa.holds_key_in(n.uniqueness, n.state) AND u.job_id = n.original
       AND u.ctid = (SELECT x.ctid FROM awa.unique_keys x
                      WHERE x.key = awa.held_key(n.uniqueness, n.queue));
    SELECT * FROM awa.refused_keys(p_ids, p_recipes, p_queues, p_states);
$$;

-- Enqueues a copy of each of these jobs that has completed or failed. The caller has locked the
-- failed jobs. Completed jobs don't change, so they need no lock.
-- moves: nothing -> available | scheduled
-- index: the indexes of awa.lane_states_of; finished_jobs and unique_keys primary keys
-- bound: the given rows
-- params: job ids in ascending order; the queue and priority of the copies (null: as the job); the
--         seconds over which awa.spread distributes them from p_start on (null: now), and its other
--         parameters
-- Returns for each job moved, with the copy's id in `before` and the copy's place; unique_conflict
-- or locked, as awa.relocate does; or not_found.
CREATE OR REPLACE FUNCTION awa.rerun_jobs(
    p_ids bigint[], p_queue text, p_priority int, p_spread_s float8, p_done bigint, p_total bigint,
    p_start timestamptz) RETURNS SETOF awa.change_result
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
    own_txid constant xid8 := pg_current_xact_id();
    now_ constant timestamptz := clock_timestamp();
    open_slot constant smallint := (SELECT g.current_slot FROM awa.ring g);
    done record;
BEGIN
    PERFORM awa.require_read_committed();
    WITH new AS MATERIALIZED (  -- because a plan that reads it twice would draw positions twice
        SELECT k.*, nextval('awa.job_positions') AS id, k.route_shard % k.shards AS new_route,
               CASE WHEN k.run_at > now_ THEN 'scheduled' ELSE 'available' END AS state,
               (k.run_at > now_) IS NOT TRUE AND k.concurrency_key IS NULL AS is_ready,
               coalesce(k.route_shard % k.shards, awa.shard_for(k.shards, NULL)) AS shard
          FROM awa.planned_copies(p_ids, p_queue, p_priority, p_spread_s, p_done, p_total, p_start,
                                  now_) k
    ), conflicts AS MATERIALIZED (
        SELECT awa.take_keys_of_copies(array_agg(n.original), array_agg(n.id),
                   array_agg(n.unique_key), array_agg(n.queue), array_agg(n.state)) AS refusal
          FROM new n WHERE n.unique_key IS NOT NULL HAVING count(*) > 0
    ), copies AS NOT MATERIALIZED (
        SELECT n.* FROM new n WHERE n.id NOT IN (SELECT (k.refusal).job_id FROM conflicts k)
    ), lanes AS MATERIALIZED (
        -- A fixed order, so that two transactions that create the same lanes can't deadlock.
        SELECT k.*, awa.lane_for(k.queue, k.priority, k.shard) AS lane_id
          FROM (SELECT DISTINCT queue, priority, shard FROM copies WHERE is_ready
                 ORDER BY 1, 2, 3) k
    ), ready AS (
        INSERT INTO awa.ready_entries
               (lane_seq, job_id, txid, ready_at, created_at, run_at, lane_id, slot, max_attempts,
                route_shard, kind, args, tags, metadata, kept_columns)
        SELECT c.id, c.id, own_txid, now_, now_, c.run_at, l.lane_id, open_slot, c.max_attempts,
               c.new_route, c.kind, c.args, c.tags, c.metadata, c.kept_columns
          FROM copies c JOIN lanes l USING (queue, priority, shard) WHERE c.is_ready
    ), deferred AS (
        INSERT INTO awa.deferred_jobs (job_id, created_at, run_at, priority, max_attempts,
                                route_shard, state, queue, kind, args, tags, metadata, kept_columns)
        SELECT c.id, now_, coalesce(c.run_at, now_), c.priority, c.max_attempts, c.new_route,
               c.state, c.queue, c.kind, c.args, c.tags, c.metadata, c.kept_columns
          FROM copies c WHERE NOT c.is_ready
    )
    SELECT * INTO done
      FROM (SELECT array_agg(c.original) AS originals, array_agg(c.id) AS ids,
                   array_agg(CASE WHEN c.is_ready THEN l.lane_id END) AS lanes,
                   array_agg(c.concurrency_key) FILTER (WHERE c.state = 'available') AS to_admit
              FROM copies c LEFT JOIN lanes l USING (queue, priority, shard)) copied,
           (SELECT array_agg(n.original) AS refused, array_agg((k.refusal).holder) AS holders
              FROM conflicts k FULL JOIN new n ON n.id = (k.refusal).job_id
             WHERE coalesce((k.refusal).job_id, 0) > 0) left_alone,
           (SELECT array_agg(DISTINCT l.queue) AS queues FROM lanes l) woken;
    PERFORM awa.admit(own_txid, array_remove(done.to_admit, NULL));
    PERFORM awa.announce_jobs(q) FROM unnest(done.queues) q;
    PERFORM awa.pause_point('rerun.before_end');
    RETURN QUERY
    SELECT r.*
      FROM unnest(done.originals, done.ids, done.lanes) u(original, id, lane_id),
           awa.moved(u.original, jsonb_build_object('copy_id', u.id), u.lane_id,
                     CASE WHEN u.lane_id IS NOT NULL THEN u.id END,
                     CASE WHEN u.lane_id IS NOT NULL THEN open_slot END, 0::smallint) r
    UNION ALL
    SELECT r.* FROM unnest(done.refused, done.holders) u(id, holder),
                    awa.key_conflict(u.id, u.holder) r
    UNION ALL
    SELECT r.*
      FROM (SELECT unnest(p_ids) EXCEPT SELECT unnest(done.originals || done.refused)) u(id),
           awa.not_moved(u.id, 'not_found') r;
END $$;

-- Cancels the locked copies of a rerun that haven't had an attempt, and gives unique keys back to
-- the originals. Never reword the reason: it is the stored marker by which awa.copies_of and the
-- tie `duplicate` recognize these copies, including the copies that older releases have cancelled.
-- moves: available | scheduled -> cancelled
-- index: ready_entries (lane_id, lane_seq); deferred_jobs and finished_jobs primary keys
-- bound: the given rows
-- params: as awa.cancel_waiting. Returns the same as awa.cancel_many, or changed_since.
CREATE OR REPLACE FUNCTION awa.cancel_copies(
    p_ids bigint[], p_lanes int[], p_seqs bigint[], p_slots smallint[])
RETURNS SETOF awa.change_result
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
#variable_conflict use_column
DECLARE
    outside constant bigint[] := awa.outside_lanes(p_ids, p_lanes);
    started bigint[];
    originals bigint[];
BEGIN
    SELECT array_agg(j.job_id) FILTER (WHERE j.attempt > 0),
           array_agg((j.metadata ->> '_awa_rerun_of')::bigint)
               FILTER (WHERE j.attempt = 0 AND j.unique_key IS NOT NULL)
      INTO started, originals
      FROM awa.locked_rows(outside, p_lanes, p_seqs, p_slots) j WHERE j.source <> 'finished';
    RETURN QUERY
    SELECT c.* FROM awa.without_jobs(p_ids, p_lanes, p_seqs, p_slots, started) k,
                    awa.cancel_many(k.ids, k.lanes, k.seqs, k.slots, 'its rerun was undone') c
    UNION ALL
    SELECT r.* FROM unnest(started) u(id), awa.not_moved(u.id, 'changed_since') r;
    -- Locked, so that no key outlives an original that is being deleted.
    PERFORM awa.follow_keys(array_agg(f.job_id), array_agg(f.unique_key), array_agg(f.queue),
                            array_agg('moved'::text), array_agg(f.state))
       FROM (SELECT x.* FROM awa.finished_jobs x WHERE x.job_id = ANY (originals)
              ORDER BY x.job_id FOR SHARE SKIP LOCKED) f
     HAVING count(*) > 0;
END $$;
