-- Returns whether changes for awa.change_jobs retry a job that is in this state. The undo of a
-- cancellation is the only change that removes an error.
CREATE OR REPLACE FUNCTION awa.is_retry(p_state text, p_changes jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE
    RETURN p_changes ? 'is_retry'
        OR p_state IN ('failed', 'cancelled') AND NOT p_changes @> '{"error": null}'
           AND (p_changes ->> 'state' NOT IN ('failed', 'cancelled')) IS TRUE;

-- Gives locked jobs another state, due time, queue or number of attempts. Jobs get a new row, so
-- available ones go to the end of their lane.
-- moves: available | scheduled | retryable | waiting_external | failed | cancelled -> any of them
-- index: ready_entries (lane_id, lane_seq), deferred_jobs and finished_jobs primary keys
-- bound: the given rows
-- params: the result of awa.lock_waiting or awa.lock_jobs_set in this transaction (null positions:
--         not in a lane); the changes of each job, or one object for all of them: state, run_at,
--         max_attempts, error (an object to add; null: remove the last one), and for some states
--         attempted_at, finalized_at, callback_id and unknown_until. A job that will wait has at
--         least one attempt left. An object with `skip` leaves the job as it is.
--         A job that is retried loses its `expires` if that has passed when it is due (see
--         awa.is_retry). An undo passes the old limit as `expires`.
--         For dead letters also attempt, queue and priority (in an undo with shard and metadata),
--         and dlq (reason and time), without which a failed job isn't a dead letter afterwards.
-- Returns for each job
-- - moved, with `before`, the changes that restore it, and its new lane and position (no position:
--   deferred; no lane: ended);
-- - unique_conflict, if it has ended and another job holds the key that it needs to wait again;
-- - locked, if an open transaction holds that key;
-- - workflow_compensated or children_started, from awa.guard_workflows;
-- - the value of `skip`, or of awa.closed_steps for an ended child, whose workflow is the holder.
CREATE OR REPLACE FUNCTION awa.change_jobs(
    p_ids bigint[], p_lanes int[], p_seqs bigint[], p_slots smallint[], p_changes jsonb[])
RETURNS TABLE (job_id bigint, outcome text, detail text, before jsonb, holder bigint,
               lane_id int, lane_seq bigint, slot smallint, attempt smallint)
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
#variable_conflict use_column
DECLARE
    own_txid constant xid8 := pg_current_xact_id();
    now_ constant timestamptz := clock_timestamp();
    keep_errors constant int := 26;  -- one more than an attempt keeps, so that none is lost
    outside bigint[] := awa.outside_lanes(p_ids, p_lanes);
    keyed bigint[];
    had_ended bigint[];
    has_children boolean;
    skipped record;
    taken record;
    refused record;
    result record;
BEGIN
    PERFORM awa.require_read_committed();
    SELECT array_agg(f.job_id) FILTER (WHERE f.unique_key IS NOT NULL), array_agg(f.job_id),
           bool_or(f.parent_step IS NOT NULL)
      INTO keyed, had_ended, has_children FROM awa.finished_jobs f WHERE f.job_id = ANY (outside);
    p_changes := awa.guard_workflows(had_ended, p_ids, p_changes);
    IF has_children THEN p_changes := awa.guard_children(p_ids, p_changes); END IF;
    SELECT array_agg(u.id) AS ids, array_agg(u.changes ->> 'skip') AS reasons,
           array_agg((u.changes ->> 'holder')::bigint) AS holders INTO skipped
      FROM (SELECT unnest(p_ids), unnest(p_changes)) u(id, changes) WHERE u.changes ? 'skip';
    RETURN QUERY
    SELECT unnest(skipped.ids), unnest(skipped.reasons), NULL::text, NULL::jsonb,
           unnest(skipped.holders), NULL::int, NULL::bigint, NULL::smallint, NULL::smallint;
    SELECT array_agg(k.job_id) AS ids, array_agg(k.holder) AS holders INTO refused
      FROM (SELECT array_agg(f.job_id) AS ids, array_agg(f.unique_key) AS recipes,
                   array_agg(coalesce(u.changes ->> 'queue', f.queue)) AS queues,
                   array_agg(u.changes ->> 'state') AS states
              FROM (SELECT u.id, coalesce(u.changes, p_changes[1]) AS changes
                      FROM unnest(p_ids, p_lanes, p_changes) u(id, lane_id, changes)
                     WHERE u.lane_id IS NULL AND keyed <> '{}') u
             CROSS JOIN LATERAL (SELECT x.* FROM awa.finished_jobs x WHERE x.job_id = u.id
                                OFFSET 0) f
             WHERE f.unique_key IS NOT NULL
               AND u.changes ->> 'state' NOT IN ('failed', 'cancelled')) a
     CROSS JOIN LATERAL awa.take_keys(a.ids, a.recipes, a.queues, a.states) k
     WHERE a.ids IS NOT NULL;
    RETURN QUERY
    SELECT k.id, CASE WHEN k.holder IS NULL THEN 'locked' ELSE 'unique_conflict' END,
           format('job %s holds its unique key', k.holder), NULL::jsonb, k.holder, NULL::int,
           NULL::bigint, NULL::smallint, NULL::smallint
      FROM unnest(refused.ids, refused.holders) k(id, holder);
    taken := awa.without_jobs(p_ids, p_lanes, p_seqs, p_slots, skipped.ids || refused.ids);
    outside := awa.outside_lanes(taken.ids, taken.lanes);
    WITH ready AS NOT MATERIALIZED (
        SELECT r.*, g.queue, g.priority
          FROM (SELECT k.*, l.queue, l.priority
                  FROM awa.ranges_of(taken.lanes, taken.seqs, taken.slots) k
                  JOIN awa.lanes l USING (lane_id) OFFSET 0) g
         CROSS JOIN LATERAL (SELECT e.* FROM awa.ready_entries e
                              WHERE e.slot = g.slot AND e.lane_id = g.lane_id
                                AND e.lane_seq BETWEEN g.first_seq AND g.last_seq
                              ORDER BY e.lane_seq OFFSET 0) r
    ), deferred AS MATERIALIZED (
        DELETE FROM awa.deferred_jobs d
         WHERE d.ctid = ANY (ARRAY(SELECT x.ctid FROM awa.deferred_jobs x
                                    WHERE x.job_id = ANY (outside) ORDER BY x.job_id))
        RETURNING d.*
    ), ended AS MATERIALIZED (
        DELETE FROM awa.finished_jobs f WHERE f.job_id = ANY (outside) RETURNING f.*
    ), old_rows AS (
        SELECT r.job_id, r.created_at, r.run_at, r.priority, r.attempt, r.max_attempts,
               r.route_shard, 'available' AS state, r.queue, r.kind, r.args, r.tags, r.metadata,
               r.errors, r.kept_columns, true AS in_lane, NULL::jsonb AS more
          FROM ready r
        UNION ALL
        SELECT d.job_id, d.created_at, d.run_at, d.priority, d.attempt, d.max_attempts,
               d.route_shard, d.state, d.queue, d.kind, d.args, d.tags, d.metadata,
               d.errors, d.kept_columns, false,
               CASE WHEN d.callback_id IS NOT NULL OR d.unknown_until IS NOT NULL
                    THEN jsonb_strip_nulls(jsonb_build_object(
                        'callback_id', d.callback_id, 'unknown_until', d.unknown_until)) END
          FROM deferred d
        UNION ALL
        SELECT f.job_id, f.created_at, f.run_at, f.priority, f.attempt, f.max_attempts,
               f.route_shard, f.state, f.queue, f.kind, f.args, f.tags, f.metadata,
               f.errors, f.kept_columns, false,
               CASE WHEN f.attempted_at IS NULL
                    THEN jsonb_build_object('finalized_at', f.finalized_at)
                    ELSE jsonb_build_object('attempted_at', f.attempted_at,
                                            'finalized_at', f.finalized_at) END
               || coalesce((SELECT jsonb_build_object('dlq', jsonb_build_object(
                                       'reason', q.reason, 'at', q.dlq_at))
                              FROM awa.dlq_entries q
                             WHERE q.job_id = f.job_id AND f.state = 'failed'), '{}')
          FROM ended f
    ), old AS (  -- a full join is never a nested loop, however few rows the planner expects
        SELECT f.*, coalesce(u.changes, p_changes[1]) AS changes
          FROM old_rows f
          FULL JOIN (SELECT unnest(p_ids), unnest(p_changes) WHERE cardinality(p_changes) > 1)
                    u(id, changes) ON u.id = f.job_id
        OFFSET 0
    ), shards AS MATERIALIZED (
        SELECT o.*, coalesce(o.changes ->> 'state', o.state) AS new_state,
               coalesce(o.changes ->> 'queue', o.queue) AS new_queue,
               coalesce((o.changes ->> 'priority')::smallint, o.priority) AS new_priority,
               coalesce((o.changes ->> 'attempt')::smallint, o.attempt) AS new_attempt,
               r.new_route, coalesce(r.new_route, awa.shard_for(m.enqueue_shards, NULL), 0) AS shard
          FROM old o
          LEFT JOIN awa.queue_meta m ON m.queue = coalesce(o.changes ->> 'queue', o.queue)
         CROSS JOIN LATERAL (
               SELECT CASE WHEN NOT o.changes ? 'queue' THEN o.route_shard
                           ELSE coalesce((o.changes ->> 'shard')::int,
                                         o.route_shard % coalesce(m.enqueue_shards, 1))
                      END::smallint AS new_route) r
         WHERE o.job_id IS NOT NULL
    ), lanes AS MATERIALIZED (
        SELECT k.queue, k.priority, k.shard, awa.lane_for(k.queue, k.priority, k.shard) AS lane_id
          FROM (SELECT DISTINCT s.new_queue AS queue, s.new_priority AS priority, s.shard
                  FROM shards s
                 WHERE s.new_state NOT IN ('failed', 'cancelled')) k
    ), new AS MATERIALIZED (  -- because a plan that reads it twice would draw positions twice
        SELECT k.*, CASE WHEN k.new_state = 'available' AND k.concurrency_key IS NULL
                         THEN nextval('awa.job_positions') END AS position,
               jsonb_build_object('state', k.state) || coalesce(k.more, '{}')
                   || CASE WHEN k.new_run_at IS DISTINCT FROM k.run_at
                           THEN jsonb_build_object('run_at', k.run_at) ELSE '{}' END
                   || CASE WHEN k.new_max_attempts <> k.max_attempts
                           THEN jsonb_build_object('max_attempts', k.max_attempts,
                                                   'instead_of', k.new_max_attempts) ELSE '{}' END
                   -- A deferred job has no position by which an undo could recognise a change.
                   || CASE WHEN k.new_state IN ('scheduled', 'retryable')
                                OR k.new_state = 'available' AND k.concurrency_key IS NOT NULL
                           THEN jsonb_build_object('instead_of_run_at',
                                                   coalesce(k.new_run_at, k.created_at))
                           ELSE '{}' END
                   || CASE WHEN k.new_expires IS NOT NULL
                           THEN jsonb_build_object('expires', k.metadata -> '_awa_expires')
                           ELSE '{}' END
                   || CASE WHEN k.changes ?| '{attempt,dlq}' THEN awa.before_letter(
                               k.changes, k.attempt, k.queue, k.priority, k.route_shard, k.metadata)
                           ELSE '{}' END
                   || CASE WHEN k.changes ? 'error'
                           THEN jsonb_build_object('error', CASE WHEN k.changes -> 'error' = 'null'
                                                                 THEN k.errors -> -1 END)
                           ELSE '{}' END AS before
          FROM (SELECT s.*, l.lane_id, c.current_slot,
                       CASE WHEN s.changes ? 'run_at' THEN (s.changes ->> 'run_at')::timestamptz
                            ELSE s.run_at END AS new_run_at,
                       greatest(coalesce((s.changes ->> 'max_attempts')::smallint, s.max_attempts),
                                CASE WHEN s.new_state IN ('available', 'scheduled', 'retryable')
                                     THEN s.new_attempt + 1 END)::smallint AS new_max_attempts,
                       CASE WHEN (s.new_queue, s.new_priority) = (s.queue, s.priority)
                                 THEN s.metadata
                            WHEN s.changes ? 'metadata'
                                 THEN awa.restored_metadata(s.metadata, s.changes)
                            ELSE awa.with_origin(s.metadata, s.queue, s.priority, s.new_queue,
                                                 s.new_priority) END AS new_metadata,
                       CASE WHEN s.metadata ? '_awa_expires' AND NOT s.changes ? 'expires'
                                 AND awa.is_retry(s.state, s.changes)
                                 AND awa.is_expired(s.metadata, s.created_at, greatest(
                                         now_, (s.changes ->> 'run_at')::timestamptz))
                            THEN 'null' ELSE s.changes -> 'expires' END AS new_expires,
                       CASE WHEN s.changes -> 'error' = 'null' THEN nullif(s.errors - -1, '[]')
                            ELSE awa.with_error(s.errors, s.changes -> 'error', s.attempt, now_,
                                                keep_errors) END AS new_errors
                  FROM shards s
                  LEFT JOIN lanes l ON s.new_state NOT IN ('failed', 'cancelled')
                   AND l.queue = s.new_queue AND l.priority = s.new_priority AND l.shard = s.shard
                 CROSS JOIN awa.ring c
                 ORDER BY s.job_id OFFSET 0) k
    ), into_lanes AS (
        INSERT INTO awa.ready_entries
               (lane_seq, job_id, txid, created_at, run_at, lane_id, slot, attempt, max_attempts,
                route_shard, kind, args, tags, metadata, errors, kept_columns)
        SELECT n.position, n.job_id, own_txid, n.created_at, n.new_run_at, n.lane_id,
               n.current_slot, n.new_attempt, n.new_max_attempts, n.new_route, n.kind, n.args,
               n.tags, awa.with_expiry(n.new_metadata, n.new_expires), n.new_errors, n.kept_columns
          FROM new n WHERE n.position IS NOT NULL
    ), into_deferred AS (
        INSERT INTO awa.deferred_jobs
               (job_id, created_at, run_at, deferred_at, priority, attempt, max_attempts,
                route_shard, state, queue, kind, args, tags, metadata, errors, kept_columns,
                callback_id, unknown_until)
        SELECT n.job_id, n.created_at, coalesce(n.new_run_at, n.created_at), now_, n.new_priority,
               n.new_attempt, n.new_max_attempts, n.new_route, n.new_state, n.new_queue, n.kind,
               n.args, n.tags, awa.with_expiry(n.new_metadata, n.new_expires), n.new_errors,
               n.kept_columns, (n.changes ->> 'callback_id')::uuid,
               (n.changes ->> 'unknown_until')::timestamptz
          FROM new n WHERE n.position IS NULL AND n.new_state NOT IN ('failed', 'cancelled')
    ), into_finished AS (
        INSERT INTO awa.finished_jobs
               (job_id, created_at, run_at, attempted_at, finalized_at, priority, attempt,
                max_attempts, route_shard, state, queue, kind, args, tags, metadata, errors,
                kept_columns)
        SELECT n.job_id, n.created_at, n.new_run_at,
               (coalesce(n.more || n.changes, n.changes) ->> 'attempted_at')::timestamptz,
               coalesce((coalesce(n.more || n.changes, n.changes) ->> 'finalized_at')::timestamptz,
                        now_), n.new_priority, n.new_attempt,
               n.new_max_attempts, n.new_route, n.new_state, n.new_queue, n.kind, n.args, n.tags,
               awa.with_expiry(n.new_metadata, n.new_expires), n.new_errors, n.kept_columns
          FROM new n WHERE n.new_state IN ('failed', 'cancelled')
    ), dead AS MATERIALIZED (
        SELECT awa.leave_lanes(taken.lanes, taken.seqs, taken.slots, min(n.changes ->> 'state'))
          FROM new n WHERE n.in_lane HAVING count(*) > 0
    ), keys AS MATERIALIZED (
        SELECT awa.follow_keys(array_agg(n.job_id), array_agg(n.unique_key), array_agg(v.queue),
                               array_agg(v.left_), array_agg(v.entered))
          FROM new n
         -- If the key includes the queue, the job leaves one key and enters another.
         CROSS JOIN LATERAL (VALUES (true, n.queue, n.state, n.new_state),
                                    (false, n.queue, n.state, 'moved'),
                                    (false, n.new_queue, 'moved', n.new_state))
                            v(same, queue, left_, entered)
         WHERE n.unique_key IS NOT NULL AND v.same = (awa.held_key(n.unique_key, n.queue)
                                                      = awa.held_key(n.unique_key, n.new_queue))
        HAVING count(*) > 0
    )
    SELECT array_agg(n.job_id) AS ids, array_agg(n.before) AS befores,
           array_agg(n.lane_id) AS lanes, array_agg(n.position) AS seqs,
           array_agg(n.new_attempt) AS attempts, max(n.current_slot) AS slot,
           array_agg(n.job_id) FILTER (WHERE n.changes -> 'dlq' <> 'null') AS letter_ids,
           array_agg(n.changes -> 'dlq') FILTER (WHERE n.changes -> 'dlq' <> 'null') AS letters,
           array_agg(DISTINCT n.new_queue) FILTER (WHERE n.position IS NOT NULL) AS queues,
           array_agg(DISTINCT n.concurrency_key) FILTER (WHERE n.new_state = 'available')
               AS wanted,
           -- A job that stays available is parked, so it gives up its place too.
           array_agg(n.job_id) FILTER (WHERE n.concurrency_key IS NOT NULL
                                         AND (n.in_lane OR n.new_state <> 'available')) AS leaving,
           array_agg(n.concurrency_key) FILTER (WHERE n.concurrency_key IS NOT NULL
                                         AND (n.in_lane OR n.new_state <> 'available')) AS left_keys
      INTO result
      FROM new n
      -- Joined, because PostgreSQL doesn't run a CTE that nothing reads.
      LEFT JOIN dead ON true LEFT JOIN keys ON true;
    IF had_ended IS NOT NULL THEN PERFORM awa.resume_workflows(had_ended, p_ids, p_changes); END IF;
    IF result.letters IS NOT NULL THEN
        PERFORM awa.add_letters(result.letter_ids, result.letters);
    END IF;
    -- Separate statements, so that a freed place isn't passed to a job that this call has just
    -- removed.
    IF result.leaving IS NOT NULL THEN
        PERFORM awa.release_places(own_txid, result.leaving, result.left_keys);
    END IF;
    PERFORM awa.admit(own_txid, result.wanted);
    PERFORM awa.notify_if_idle(q) FROM unnest(result.queues) q;
    RETURN QUERY
    SELECT u.id, 'moved', NULL::text, u.before, NULL::bigint, u.lane_id, u.lane_seq,
           CASE WHEN u.lane_seq IS NOT NULL THEN result.slot END, u.attempt
      FROM (SELECT unnest(result.ids), unnest(result.befores), unnest(result.lanes),
                   unnest(result.seqs), unnest(result.attempts))
           u(id, before, lane_id, lane_seq, attempt);
END $$;
