-- Functions for the option `sequential`, which is the metadata key _awa_sequential: true or
-- "continue". The *line* of a concurrency key is its sequential jobs in deferred_jobs, in any
-- state, and the failed ones that halt it. Only the job that is first in line is admitted, and only
-- while the key has no other admitted job. The line is derived from the jobs' rows, so a job's new
-- row must be written before its permit is released. A child in a window joins the line when it
-- gets its first turn, and keeps that position.
--
-- A timeout, a deadline, a cancellation or a shutdown ends an attempt while its handler may go on.
-- With or without this option, that handler keeps its permit until the worker has seen it stop.

CREATE OR REPLACE FUNCTION awa.is_sequential(p_key text, p_metadata jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE
    RETURN p_key IS NOT NULL AND p_metadata ? '_awa_sequential';

CREATE OR REPLACE FUNCTION awa.halts_key(p_key text, p_state text, p_metadata jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE
    RETURN p_key IS NOT NULL AND p_state = 'failed' AND p_metadata -> '_awa_sequential' = 'true';

-- Returns a job's position in its line: its id, or the number that awa.with_turn has drawn.
CREATE OR REPLACE FUNCTION awa.line_position(p_id bigint, p_metadata jsonb) RETURNS numeric
LANGUAGE sql IMMUTABLE
    RETURN CASE WHEN jsonb_typeof(p_metadata #> '{_awa_turn,position}') = 'number'
                THEN (p_metadata #> '{_awa_turn,position}')::numeric ELSE p_id END;

-- The deferred jobs of all lines.
-- index: deferred_jobs_in_line
CREATE OR REPLACE VIEW awa.jobs_in_line AS
SELECT d.job_id, d.concurrency_key, d.has_turn, awa.line_position(d.job_id, d.metadata) AS position
  FROM awa.deferred_jobs d
 WHERE awa.is_sequential(d.concurrency_key, d.metadata)
   AND (NOT awa.awaits_turn(d.parent_step, d.run_at) OR d.attempt > 0 OR d.metadata ? '_awa_turn');

-- Raises an error for sequential jobs whose other options contradict the order.
CREATE OR REPLACE FUNCTION awa.check_sequential(o awa.job_options, p_now timestamptz) RETURNS void
LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    IF o.metadata -> '_awa_sequential' NOT IN ('true', '"continue"') THEN
        RAISE EXCEPTION '_awa_sequential must be true or "continue", got %',
            o.metadata -> '_awa_sequential' USING ERRCODE = '22023';
    ELSIF o.concurrency_limit <> 1 THEN
        RAISE EXCEPTION 'a sequential job requires the concurrency_limit 1, got %',
            o.concurrency_limit USING ERRCODE = '22023';
    ELSIF o.run_at > p_now THEN
        RAISE EXCEPTION 'a sequential job can''t be delayed, because all later jobs of its key '
            'would wait too' USING ERRCODE = '22023';
    END IF;
END $$;

-- Returns the job that a key must admit next, or null if it has no line. That can be an older
-- parked job which isn't sequential, for example because its task has only just got the option.
-- index: deferred_jobs_in_line, finished_jobs_halting, deferred_jobs_parked
-- bound: six rows, and the parked children of windows
-- Until a migration has built the indexes, sequential jobs wait, so that other keys scan no table.
-- With `=` instead of BETWEEN, the primary keys would have the right order too.
CREATE OR REPLACE FUNCTION awa.first_in_line(p_key text) RETURNS bigint
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_sort = off AS $$
DECLARE
    waiting bigint;
    halting bigint;
BEGIN
    SELECT (SELECT d.job_id FROM awa.jobs_in_line d WHERE d.concurrency_key = p_key
             ORDER BY d.has_turn NULLS LAST, d.position LIMIT 1),
           (SELECT f.job_id FROM awa.finished_jobs f
             WHERE f.concurrency_key BETWEEN p_key AND p_key
               AND awa.halts_key(f.concurrency_key, f.state, f.metadata)
             ORDER BY f.concurrency_key, f.job_id LIMIT 1)
      INTO waiting, halting
      FROM pg_index i
     WHERE i.indexrelid = to_regclass('awa.finished_jobs_halting') AND i.indisvalid;
    IF waiting IS NULL AND halting IS NULL THEN RETURN NULL; END IF;
    RETURN (
        SELECT CASE WHEN w.has_turn THEN waiting ELSE coalesce(
                    (SELECT min((SELECT d.job_id FROM awa.parked_jobs d
                                  WHERE d.concurrency_key = p_key
                                    AND d.priority BETWEEN p AND p AND NOT d.is_sequential
                                    AND d.job_id < least(w.position, h.position, 9e18)::bigint
                                  ORDER BY d.priority, d.job_id LIMIT 1))
                       FROM generate_series(1, 4) p),
                    CASE WHEN h.position < w.position THEN halting END, waiting, halting) END
          FROM (SELECT) single_row
          LEFT JOIN (SELECT d.has_turn, awa.line_position(d.job_id, d.metadata) AS position
                       FROM awa.deferred_jobs d WHERE d.job_id = waiting) w ON true
          LEFT JOIN (SELECT awa.line_position(f.job_id, f.metadata) AS position
                       FROM awa.finished_jobs f WHERE f.job_id = halting) h ON true);
END $$;

CREATE OR REPLACE FUNCTION awa.hash_of_key(p_key text) RETURNS bigint LANGUAGE sql IMMUTABLE
    RETURN hashtextextended(p_key COLLATE "C", 0);

-- Returns the runtime of a cancelled workflow in awa.stopping_handlers: see awa.outlast_children.
CREATE OR REPLACE FUNCTION awa.no_runtime() RETURNS uuid LANGUAGE sql IMMUTABLE
    RETURN '00000000-0000-0000-0000-000000000000'::uuid;

-- The handlers that their keys wait for. After a shutdown, a process needs a moment to exit.
CREATE OR REPLACE VIEW awa.awaited_handlers AS
SELECT h.* FROM awa.stopping_handlers h
 WHERE coalesce(
       (SELECT r.state = 'alive' OR r.state = 'stopped' AND r.ended_at > now() - interval '10 s'
          FROM awa.runtimes r WHERE r.id = h.runtime_id),
       (SELECT true FROM awa.workflow_chores c
         WHERE c.workflow_id = h.job_id AND c.action = 'release' LIMIT 1));

-- Returns a job whose attempt has ended, and whose handler the key still waits for.
-- index: stopping_handlers primary key
CREATE OR REPLACE FUNCTION awa.awaited_handler(p_key text) RETURNS bigint
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT h.job_id FROM awa.awaited_handlers h
             WHERE h.key_hash = awa.hash_of_key(p_key) LIMIT 1);
END $$;

-- Makes the handlers of ending attempts keep their permits, if they may still be running.
-- index: concurrency_admissions, stopping_handlers and runtimes primary keys
-- bound: the given rows
-- params: as awa.store_deferred
-- The job is delayed too, because it could get another permit. A sequential job can't. A job without
-- a key is only delayed if its handler has timed out while the thread of Django's ORM is busy.
CREATE OR REPLACE FUNCTION awa.await_handlers(
    p_ended awa.ended_attempt[], p_slot smallint, p_runtime uuid) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    INSERT INTO awa.stopping_handlers (key_hash, lane_seq, job_id, runtime_id, delays_job, place)
    SELECT awa.hash_of_key(coalesce(j.concurrency_key, '')), j.lane_seq, j.job_id, worker.id,
           j.error ? 'awaits_thread' OR NOT job.is_sequential,
           (SELECT min(a.place) FROM awa.concurrency_admissions a
             WHERE a.key = j.concurrency_key AND a.job_id = j.job_id)
      FROM (SELECT * FROM unnest(p_ended) e
             WHERE e.error ? 'awaits_thread'
                OR e.concurrency_key IS NOT NULL AND awa.may_still_run(e.error) OFFSET 0) j
      JOIN awa.runtimes worker ON worker.id = coalesce(p_runtime, awa.error_runtime(j.error))
     CROSS JOIN LATERAL (
           SELECT awa.is_sequential(j.concurrency_key, r.metadata) IS TRUE
             FROM awa.claimed_row(j.slot, j.lane_id, j.lane_seq, p_slot) r) job(is_sequential)
     WHERE worker.releases_turns
    ON CONFLICT (key_hash, lane_seq) DO UPDATE SET runtime_id = excluded.runtime_id;
END $$;

-- Returns the jobs that must not become available, because their last handler still runs.
-- bound: the handlers that are stopping
CREATE OR REPLACE FUNCTION awa.delayed_jobs() RETURNS bigint[]
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN ARRAY(SELECT h.job_id FROM awa.awaited_handlers h WHERE h.delays_job);
END $$;

-- Records that the handlers of these attempts have stopped, and admits the next job of their keys.
-- moves: available (parked) -> available
-- index: finished_jobs and deferred_jobs primary keys; the indexes of awa.admit
-- If a job was deleted meanwhile, awa.admit_waiting finds its key.
CREATE OR REPLACE FUNCTION awa.release_turns(p_runtime uuid, p_seqs bigint[]) RETURNS int
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    own_txid constant xid8 := pg_current_xact_id();
    ids bigint[];
BEGIN
    PERFORM awa.require_read_committed();
    WITH stopped AS (
        DELETE FROM awa.stopping_handlers h
         WHERE h.runtime_id = p_runtime AND h.lane_seq = ANY (p_seqs) RETURNING h.job_id
    ) SELECT array_agg(s.job_id) INTO ids FROM stopped s;
    RETURN awa.admit(own_txid, ARRAY(
        SELECT d.concurrency_key FROM awa.deferred_jobs d WHERE d.job_id = ANY (ids)
        UNION SELECT f.concurrency_key FROM awa.finished_jobs f WHERE f.job_id = ANY (ids)));
END $$;

-- Returns whether a job waits behind a failed job that halts their key.
-- index: finished_jobs and deferred_jobs primary keys
CREATE OR REPLACE FUNCTION awa.waits_behind(p_job bigint, p_failed bigint) RETURNS boolean
LANGUAGE sql STABLE
    RETURN (SELECT f.concurrency_key FROM awa.finished_jobs f WHERE f.job_id = p_failed
               AND awa.halts_key(f.concurrency_key, f.state, f.metadata) IS TRUE)
           = (SELECT d.concurrency_key FROM awa.deferred_jobs d WHERE d.job_id = p_job) IS TRUE;

-- Returns the job that the other jobs of a sequential key wait for.
CREATE OR REPLACE FUNCTION awa.current_of_key(p_key text) RETURNS bigint
LANGUAGE sql STABLE
    RETURN coalesce((SELECT min(a.job_id) FROM awa.concurrency_admissions a WHERE a.key = p_key),
                    awa.first_in_line(p_key));

-- Returns the jobs that use the permits of a key, and the one whose turn it is.
-- index: the indexes of awa.used_permits and awa.first_in_line
CREATE OR REPLACE FUNCTION awa.key_holders(p_key text) RETURNS TABLE (job_id bigint)
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    SELECT a.job_id FROM awa.used_permits(p_key) a
    UNION
    SELECT c.id FROM awa.current_of_key(p_key) c(id) WHERE c.id IS NOT NULL;
END $$;

-- Locks the job that is first in line if it is parked with this key, and returns whether it did. A
-- job that an operation is about to cancel or erase stays parked. Otherwise, each chunk of the
-- operation would start the first job of the next chunk.
-- index: deferred_jobs primary key; IS TRUE hides the other conditions from the other indexes
CREATE OR REPLACE FUNCTION awa.lock_parked(p_key text, p_job bigint) RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    IF awa.removal_of(p_job) IS NOT NULL THEN RETURN false; END IF;
    PERFORM FROM awa.deferred_jobs d
      WHERE d.job_id = p_job
        AND (d.concurrency_key = p_key AND d.state = 'available' AND d.held_by IS NULL) IS TRUE
        FOR UPDATE SKIP LOCKED;
    RETURN FOUND;
END $$;

-- Gives the permit of an idle key to the job that is first in line, and returns whether it did.
CREATE OR REPLACE FUNCTION awa.take_turn(p_key text, p_first bigint) RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    IF NOT awa.lock_parked(p_key, p_first) THEN RETURN false; END IF;
    IF NOT awa.take_place(p_key, p_first, 1) THEN RETURN false; END IF;
    -- A new statement: another job may have had the permit meanwhile, and be back in the line.
    IF awa.first_in_line(p_key) = p_first THEN RETURN true; END IF;
    DELETE FROM awa.concurrency_admissions a WHERE a.key = p_key AND a.job_id = p_first;
    RETURN false;
END $$;

-- Keeps admitted jobs at the front of their lines when they return there, such as for a retry.
-- index: deferred_jobs and concurrency_admissions primary keys
CREATE OR REPLACE FUNCTION awa.keep_turns(p_ids bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    UPDATE awa.deferred_jobs d SET has_turn = true
     WHERE d.job_id = ANY (p_ids) AND d.metadata ? '_awa_sequential'
       AND d.job_id = (SELECT a.job_id FROM awa.concurrency_admissions a
                        WHERE a.key = d.concurrency_key AND a.place = 1);
END $$;

-- Cancels a job if it has failed and halts its key. Returns whether it did.
-- moves: failed -> cancelled
-- index: finished_jobs primary key
-- bound: one job
CREATE OR REPLACE FUNCTION awa.cancel_halting(p_id bigint, p_reason text) RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    now_ constant timestamptz := clock_timestamp();
BEGIN
    PERFORM FROM awa.finished_jobs f
      WHERE f.job_id = p_id AND awa.halts_key(f.concurrency_key, f.state, f.metadata) FOR UPDATE;
    IF NOT FOUND THEN RETURN false; END IF;
    PERFORM awa.apply_changes(ARRAY(
        SELECT c FROM awa.locked_jobs(ARRAY[p_id]) j,
               awa.change_of(j, 'cancelled', j.run_at, p_finalized_at => now_,
                             p_errors => awa.with_operator_error(
                                 j.errors, awa.cancel_error(p_reason), j.attempt, now_)) c));
    RETURN true;
END $$;

-- Counts the jobs of a key that will run without an earlier job, if these jobs leave its line.
-- index: deferred_jobs_in_line, finished_jobs_halting
-- bound: the line
CREATE OR REPLACE FUNCTION awa.released_by(p_key text, p_ids bigint[]) RETURNS bigint
LANGUAGE plpgsql STABLE AS $$
DECLARE
    leaving constant int8multirange := (SELECT range_agg(int8range(i, i + 1)) FROM unnest(p_ids) i);
    first_gap numeric := 0;
BEGIN
    IF (awa.current_of_key(p_key) <@ leaving) IS NOT TRUE THEN
        SELECT min(l.position) INTO first_gap
          FROM (SELECT d.job_id, d.position FROM awa.jobs_in_line d WHERE d.concurrency_key = p_key
                UNION ALL
                SELECT f.job_id, awa.line_position(f.job_id, f.metadata) FROM awa.finished_jobs f
                 WHERE f.concurrency_key = p_key
                   AND awa.halts_key(f.concurrency_key, f.state, f.metadata)) l
         WHERE l.job_id <@ leaving;
    END IF;
    RETURN (SELECT count(*) FROM awa.jobs_in_line d
             WHERE d.concurrency_key = p_key AND NOT d.job_id <@ leaving AND d.position > first_gap
               AND d.has_turn IS NOT TRUE);
END $$;

-- Returns the failed jobs with the concurrency limit 1, after whose first failure a later job of
-- the same kind and key has started. A job that halts its key is never among them.
-- index: the indexes of awa.lane_states_of
-- bound: finished_jobs; if it has such a failed job, also deferred_jobs and the ring, because an
--        index of their keys would slow down every job
-- params: the jobs to examine (null: all)
-- A key's jobs take turns, so any time during another job's turn tells whether that came later.
CREATE OR REPLACE FUNCTION awa.overtaken_jobs(p_ids bigint[]) RETURNS int8multirange
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_custom_plan SET enable_seqscan = on
SET enable_nestloop = off AS $$
BEGIN
    IF p_ids = '{}' THEN RETURN '{}'; END IF;
    RETURN (
        WITH failed AS MATERIALIZED (
            SELECT job.job_id, job.kind, job.concurrency_key,
                   least(job.attempted_at, (job.errors -> 0 ->> 'at')::timestamptz,
                         job.finalized_at) AS failed_at
              FROM awa.finished_jobs job
             WHERE job.state = 'failed' AND job.concurrency_limit = 1
               AND (p_ids IS NULL OR job.job_id = ANY (p_ids))
               AND awa.halts_key(job.concurrency_key, job.state, job.metadata) IS NOT TRUE
        ), keys AS MATERIALIZED (
            SELECT kind, concurrency_key, min(job_id) AS first_id FROM failed GROUP BY 1, 2
        ), others AS MATERIALIZED (  -- lane_seq is set if only a claim can show that a job started
            SELECT job.*
              FROM (SELECT job_id, kind, concurrency_key, NULL::bigint AS lane_seq,
                           coalesce(attempted_at, finalized_at) AS turn_at
                      FROM awa.finished_jobs
                     WHERE attempt > 0 OR attempted_at IS NOT NULL OR metadata ? '_awa_awaits'
                    UNION ALL
                    SELECT job_id, kind, concurrency_key, NULL, deferred_at
                      FROM awa.deferred_jobs WHERE attempt > 0 OR metadata ? '_awa_awaits'
                    UNION ALL
                    SELECT job_id, kind, concurrency_key,
                           CASE WHEN attempt = 0 THEN lane_seq END, ready_at
                      FROM awa.ready_entries) job
              JOIN keys USING (kind, concurrency_key)
             WHERE job.concurrency_key IS NOT NULL AND job.job_id > keys.first_id
               AND job.job_id > (SELECT min(first_id) FROM keys) AND EXISTS (SELECT FROM keys)
        ), compared AS (
            SELECT job.job_id, job.failed_at,
                   max(job.turn_at) OVER (
                       PARTITION BY job.kind, job.concurrency_key
                       ORDER BY job.job_id DESC, job.failed_at NULLS LAST ROWS UNBOUNDED PRECEDING)
                       AS later_turn_at
              FROM (SELECT job_id, kind, concurrency_key, failed_at, NULL::timestamptz AS turn_at
                      FROM failed
                    UNION ALL
                    SELECT job_id, kind, concurrency_key, NULL, turn_at FROM others
                     WHERE lane_seq IS NULL OR lane_seq <@ (
                               SELECT range_agg(int8range(entry.lane_seq, entry.lane_seq + 1))
                                 FROM awa.lane_states_of(ARRAY(SELECT job_id FROM others
                                                                WHERE lane_seq IS NOT NULL)) entry
                                WHERE entry.state IN ('running', 'completed'))) job
        )
        SELECT coalesce(range_agg(int8range(job_id, job_id + 1)), '{}') FROM compared
         WHERE later_turn_at >= failed_at);
END $$;
