-- Ends attempts whose runtime is gone or whose deadline has passed, and returns how many of each.
-- moves: running -> retryable | failed | available; runtimes alive -> dead
-- index: lane_claims (runtime_id, claimed_at), attempts (runtime_id), attempt_closures
--        (lane_id, claim_no)
-- bound: p_limit attempts, claimed since each runtime's open_since
-- params: seconds without a heartbeat after which a runtime counts as dead, limit, the time (null:
--         now)
-- A runtime that has ended is checked until it has no open attempts and none of its claims can
-- still commit. Such a claim has a lower transaction id than `settle_from`, which is the id of a
-- transaction that saw the runtime's end (see awa.claim).
CREATE OR REPLACE FUNCTION awa.rescue(
    p_stale_after_s float8, p_limit int, p_now timestamptz DEFAULT NULL,
    OUT runtimes_declared_dead int, OUT attempts_rescued int, OUT deadlines_passed int)
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_hashjoin = off
SET enable_mergejoin = off AS $$
DECLARE
    now_ constant timestamptz := coalesce(p_now, clock_timestamp());
BEGIN
    PERFORM awa.require_read_committed();
    -- This runs before runtimes are declared dead below. So it sees only runtimes whose end has
    -- been committed, and this transaction got its id after those commits. The snapshot's xmax
    -- can't be used instead, because transactions with higher ids may be running. A `settle_from`
    -- in the future means that the database was restored from another cluster.
    IF pg_current_xact_id_if_assigned() IS NULL THEN
        UPDATE awa.runtimes r SET settle_from = pg_current_xact_id()
         WHERE r.state <> 'alive' AND NOT r.settled
           AND (r.settle_from IS NULL OR r.settle_from > pg_snapshot_xmax(pg_current_snapshot()));
    END IF;
    UPDATE awa.runtimes r SET state = 'dead', ended_at = now_
     WHERE r.id IN (SELECT s.id FROM awa.runtimes s
                     WHERE s.state = 'alive'
                       AND s.heartbeat_at < now_ - make_interval(secs => p_stale_after_s)
                     ORDER BY s.id FOR UPDATE SKIP LOCKED);
    GET DIAGNOSTICS runtimes_declared_dead = ROW_COUNT;
    -- Usually nothing has to be rescued, and reading all open attempts would take milliseconds.
    attempts_rescued := CASE WHEN EXISTS (SELECT FROM awa.runtimes r WHERE r.state <> 'alive'
                                             AND NOT r.settled)
                             THEN awa.rescue_attempts(p_limit, now_, false) ELSE 0 END;
    deadlines_passed := CASE WHEN awa.deadline_passed(now_)
        THEN awa.rescue_attempts(p_limit, now_, true) ELSE 0 END;
    DELETE FROM awa.stopping_handlers h WHERE h.ctid = ANY (ARRAY(
        SELECT s.ctid FROM awa.stopping_handlers s
         WHERE s.runtime_id NOT IN (SELECT a.runtime_id FROM awa.awaited_handlers a)
           FOR UPDATE SKIP LOCKED));
    UPDATE awa.runtimes r SET settled = true
     WHERE r.state <> 'alive' AND NOT r.settled
       AND r.settle_from <= pg_snapshot_xmin(pg_current_snapshot())
       AND NOT EXISTS (SELECT FROM awa.open_attempts(r.id, r.open_since - interval '1 second'));
END $$;

-- Ends the open attempts of runtimes that are gone, or those past their deadline. If a job fails
-- permanently, the same transaction records that its on_failed hook has to run, because only
-- workers know tasks.
-- index: as awa.rescue, awa.judge_lost, awa.last_attempts_of, awa.owe_follow_ups
-- bound: p_limit attempts
CREATE OR REPLACE FUNCTION awa.rescue_attempts(p_limit int, p_now timestamptz,
                                               p_by_deadline boolean) RETURNS int
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    lost record;
    ends record;
    last record;  -- attempts of jobs with an on_failed hook
    failed bigint[];
    rescued int;
    seqs bigint[];  -- of the attempts that this call has ended as failed
BEGIN
    lost := awa.lost_attempts(p_limit, p_now, p_by_deadline);
    IF lost.seqs IS NULL THEN RETURN 0; END IF;
    IF p_by_deadline THEN
        SELECT array_agg('retried'::text) AS outcomes, NULL::float8[] AS delays_s,
               array_agg(jsonb_build_object('kind', 'DeadlineExceeded', 'runtime_id', id, 'error',
                                            'the attempt ran past its deadline')) AS errors,
               NULL::bigint[] AS hook_seqs, NULL::bigint[] AS hook_ids,
               ARRAY(SELECT r.id FROM awa.running_jobs r
                      WHERE r.runtime_id = ANY (lost.runtimes) AND r.deadline_at <= p_now
                      LIMIT 20) AS ids INTO ends
          FROM unnest(lost.runtimes) id;
    ELSE
        SELECT array_agg(j.outcome ORDER BY u.n) AS outcomes,
               array_agg(j.delay_s ORDER BY u.n) AS delays_s,
               array_agg(j.error ORDER BY u.n) AS errors,
               array_agg(u.seq) FILTER (WHERE j.outcome = 'failed' AND j.has_hook) AS hook_seqs,
               array_agg(j.job_id) FILTER (WHERE j.outcome = 'failed' AND j.has_hook) AS hook_ids,
               (array_agg(j.job_id ORDER BY j.outcome, j.job_id)
                    FILTER (WHERE j.outcome <> 'returned'))[:20] AS ids INTO ends
          FROM awa.judge_lost(lost.runtimes, lost.lanes, lost.seqs, lost.claimed_at) j
         CROSS JOIN LATERAL (SELECT j.lane_seq, array_position(lost.seqs, j.lane_seq)) u(seq, n);
    END IF;
    SELECT array_agg(l.lane_seq) AS seqs, array_agg(l.job_id) AS ids INTO last
      FROM (SELECT * FROM awa.last_attempts_of(lost.runtimes, lost.lanes, lost.seqs)
            UNION SELECT * FROM unnest(ends.hook_seqs, ends.hook_ids)) l;
    PERFORM awa.pause_point('rescue.before_finish');
    SELECT count(*), array_agg(f.lane_seq) FILTER (WHERE f.state <> 'available'),
           array_agg(f.lane_seq) FILTER (WHERE f.state = 'failed')
      INTO rescued, seqs, failed
      FROM awa.finish(NULL, lost.lanes, lost.nos, lost.seqs, ends.outcomes, ends.delays_s,
                      ends.errors) f;
    -- Only for attempts that this rescue has ended. Otherwise their worker inserted the follow-ups.
    IF last.ids IS NOT NULL AND failed IS NOT NULL THEN
        PERFORM awa.owe_follow_ups(ARRAY(SELECT u.id FROM unnest(last.seqs, last.ids) u(seq, id)
                                          WHERE u.seq = ANY (failed)));
    END IF;
    PERFORM awa.note_rescued_jobs(ends.ids, lost.runtimes);
    PERFORM awa.count_rescued(lost.lanes, lost.seqs, seqs, failed);
    IF p_by_deadline THEN PERFORM awa.ask_to_stop(lost.seqs); END IF;
    RETURN rescued;
END $$;

-- Returns the attempts that awa.rescue_attempts has to end, as arrays of equal length.
-- index: the indexes of awa.open_attempts
-- bound: p_limit attempts
CREATE OR REPLACE FUNCTION awa.lost_attempts(
    p_limit int, p_now timestamptz, p_by_deadline boolean, OUT lanes int[], OUT nos bigint[],
    OUT seqs bigint[], OUT claimed_at timestamptz[], OUT runtimes uuid[])
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    SELECT array_agg(k.lane_id), array_agg(k.claim_no), array_agg(k.lane_seq),
           array_agg(k.claimed_at), array_agg(k.id) INTO lanes, nos, seqs, claimed_at, runtimes
      FROM (SELECT o.lane_id, o.claim_no, o.lane_seq, o.claimed_at, r.id
              FROM awa.runtimes r CROSS JOIN LATERAL awa.open_attempts(r.id,
                  r.open_since - interval '1 second') o
             WHERE NOT r.settled AND (p_by_deadline OR r.state <> 'alive')
               AND (NOT p_by_deadline OR o.deadline_at <= p_now)
               -- A worker that has been silent since the deadline may have crashed before it.
               AND (NOT p_by_deadline OR r.suspects IS NULL OR r.heartbeat_at >= o.deadline_at)
             LIMIT p_limit) k;
END $$;

-- Adds rescued jobs to the setting awa.rescued_jobs, for the leader's log.
CREATE OR REPLACE FUNCTION awa.note_rescued_jobs(p_ids bigint[], p_runtimes uuid[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    PERFORM set_config('awa.rescued_jobs', (
        SELECT coalesce(nullif(current_setting('awa.rescued_jobs', true), '')::jsonb, '[]')
               || coalesce(jsonb_agg(jsonb_build_object(
                   'job_id', j.id, 'kind', j.kind, 'queue', j.queue, 'state', j.state,
                   'attempt', j.attempt, 'max_attempts', j.max_attempts,
                   'error', CASE e.last ->> 'kind' WHEN 'WorkerKilled' THEN 'WorkerKilled: '
                            ELSE '' END || (e.last ->> 'error'),
                   'counts', NOT e.last @> '{"counts": false}',
                   'sequential', j.metadata -> '_awa_sequential',
                   'host', t.host, 'pid', t.pid)), '[]')
          FROM unnest(p_ids) n(id)
         CROSS JOIN LATERAL awa.find_job(n.id) j
         CROSS JOIN LATERAL (SELECT j.errors -> -1 AS last) e
          JOIN awa.runtimes t ON t.id = (e.last ->> 'runtime_id')::uuid
         WHERE j.state IN ('retryable', 'failed') AND t.id = ANY (p_runtimes))::text, true);
END $$;

-- Adds rescued attempts by queue and state to the setting awa.rescued_counts, for the metrics.
-- params: the lost attempts; the positions that ended, and that failed permanently
CREATE OR REPLACE FUNCTION awa.count_rescued(
    p_lanes int[], p_seqs bigint[], p_ended bigint[], p_failed bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    PERFORM set_config('awa.rescued_counts', (
        SELECT coalesce(nullif(current_setting('awa.rescued_counts', true), '')::jsonb, '[]')
               || coalesce(jsonb_agg(k), '[]')
          FROM (SELECT l.queue, CASE WHEN u.seq = ANY (p_failed) THEN 'failed' ELSE 'retryable' END
                           AS state, count(*) AS jobs
                  FROM unnest(p_lanes, p_seqs) u(lane_id, seq)
                  JOIN awa.lanes l ON l.lane_id = u.lane_id
                 WHERE u.seq = ANY (p_ended) GROUP BY 1, 2) k)::text, true);
END $$;

-- Tells workers to check these attempts now. The size of a notification is limited.
CREATE OR REPLACE FUNCTION awa.ask_to_stop(p_seqs bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    PERFORM pg_notify('awa_control', json_build_object('cancelled', json_agg(k.seq))::text)
       FROM (SELECT seq, (row_number() OVER () - 1) / 300 AS part FROM unnest(p_seqs) seq) k
      GROUP BY k.part;
END $$;
