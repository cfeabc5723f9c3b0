-- Functions that producers call run as the owner, because a producer has no rights on tables.

-- Adds the jobs of Celery tasks, and records their task ids.
-- moves: nothing -> available | scheduled
-- bound: the given rows
-- params: as awa.enqueue_many
CREATE OR REPLACE FUNCTION awa.celery_publish(p_args json[], p_options jsonb) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER AS $$
DECLARE
    added record;
BEGIN
    IF cardinality(p_args) = 1 THEN
        added := awa.enqueue_alike(
            p_args, jsonb_populate_record(awa.default_options(), p_options -> 0));
        INSERT INTO awa.celery_jobs (job_id, task_id)
        VALUES (added.job_ids[1], p_options #>> '{0,metadata,celery,id}');
    ELSE
        INSERT INTO awa.celery_jobs (job_id, task_id)
        SELECT e.job_id, p_options -> (e.ord - 1) #>> '{metadata,celery,id}'
          FROM awa.enqueue_many(p_args, p_options) e;
    END IF;
END $$;

-- Does the same in a transaction of its own, and wakes a worker or the leader after its commit,
-- like awa.enqueue_and_wake.
-- bound: the given rows, two commits
-- params: as awa.enqueue_many; the queue to wake, or '' for the leader
CREATE OR REPLACE PROCEDURE awa.celery_publish_and_wake(
    p_args json[], p_options jsonb, p_queue text, INOUT unused text DEFAULT NULL)
LANGUAGE plpgsql AS $$
DECLARE
    began_at constant timestamptz := pg_catalog.now();
BEGIN
    SET LOCAL awa.wake TO 'later';
    unused := awa.celery_publish(p_args, p_options);
    IF pg_catalog.current_setting('awa.wake') OPERATOR(pg_catalog.=) 'wanted' THEN
        COMMIT;
        unused := awa.check_inner_commit(began_at);
        unused := awa.wake_if_idle(p_queue);
    END IF;
END $$;

-- Records that a runtime starts tasks, unless it has been declared dead.
-- index: runtimes and celery_jobs primary keys
-- bound: the given rows
-- params: runtime; an array of [job id, attempt, task id]. The job of a schedule has no row yet.
CREATE OR REPLACE FUNCTION awa.celery_start(p_runtime uuid, p_starts jsonb) RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    -- The lock keeps awa.rescue from declaring the runtime dead before this commits.
    INSERT INTO awa.celery_jobs (job_id, started_attempt, task_id, started_by)
    SELECT (s -> 0)::bigint, (s -> 1)::int, s ->> 2, p_runtime FROM jsonb_array_elements(p_starts) s
     WHERE EXISTS (SELECT FROM awa.runtimes r WHERE r.id = p_runtime AND r.state = 'alive'
                      FOR KEY SHARE)
    ON CONFLICT (job_id) DO UPDATE
       SET started_by = excluded.started_by, started_attempt = excluded.started_attempt;
    RETURN FOUND;
END $$;

-- Calls awa.celery_start for the attempts that the runtime still owns, and returns their numbers in
-- the arrays. After a failover, the job ID of any other attempt may belong to a new job.
-- index: the indexes of awa.own_positions and awa.celery_start
-- bound: the given rows
-- params: as awa.celery_start; the lane, claim number and position of each start
CREATE OR REPLACE FUNCTION awa.celery_start_owned(
    p_runtime uuid, p_starts jsonb, p_lanes int[], p_claim_nos bigint[], p_seqs bigint[])
RETURNS int[]
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
    owned_numbers int[];
    owned_starts jsonb;
BEGIN
    SELECT array_agg(attempt.no), jsonb_agg(p_starts -> (attempt.no::int - 1))
      INTO owned_numbers, owned_starts
      FROM unnest(p_lanes, p_claim_nos, p_seqs) WITH ORDINALITY attempt(lane_id, claim_no, seq, no)
      JOIN awa.own_positions(p_runtime, p_lanes, p_claim_nos, p_seqs) claim
           USING (lane_id, claim_no)
     WHERE claim.own @> attempt.seq;
    RETURN CASE WHEN awa.celery_start(p_runtime, owned_starts) THEN owned_numbers ELSE '{}' END;
END $$;

-- Stores states and results. As in Celery's own backends, no other state replaces a success.
-- index: celery_results primary key
-- bound: the given rows
-- params: whether the jobs end in this transaction; one row for each task id; null in keep_s means
--         forever
CREATE OR REPLACE FUNCTION awa.celery_store(
    p_is_final boolean, p_task_ids text[], p_job_ids bigint[], p_states text[], p_values bytea[],
    p_keep_s float8[]) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER AS $$
BEGIN
    INSERT INTO awa.celery_results AS r
           (task_id, job_id, is_final, state, value, changed_at, expires_at)
    SELECT u.task_id, u.job_id, p_is_final, u.state, u.value, clock_timestamp(),
           coalesce(clock_timestamp() + make_interval(secs => u.keep_s), 'infinity')
      FROM unnest(p_task_ids, p_job_ids, p_states, p_values, p_keep_s)
           u(task_id, job_id, state, value, keep_s)
     ORDER BY u.task_id COLLATE "C"
    ON CONFLICT (task_id) DO UPDATE
       SET job_id = excluded.job_id, is_final = excluded.is_final, state = excluded.state,
           value = excluded.value, expires_at = excluded.expires_at,
           changed_at = CASE r.value WHEN excluded.value THEN r.changed_at
                        ELSE excluded.changed_at END
     WHERE r.state <> 'SUCCESS' OR excluded.state = 'SUCCESS';
END $$;

-- Returns the states of tasks that have one. A failure doesn't count while a job that caused it is
-- retried, unless that job has just reported it to its hooks. If a job has ended without its task,
-- the value is null and the error comes from the job.
-- index: celery_results, celery_parts, celery_jobs and finished_jobs primary keys,
--        celery_jobs (task_id), celery_chords (error_job_id); awa.find_job
-- bound: the given rows, and the parts of their failed chords
CREATE OR REPLACE FUNCTION awa.celery_read(p_task_ids text[])
RETURNS TABLE (task_id text, state text, value bytea, error text)
LANGUAGE plpgsql VOLATILE SECURITY DEFINER
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
#variable_conflict use_column
DECLARE
    -- Jobs are read first, because a retry ends its job and replaces the failure in one commit.
    retried constant text[] := ARRAY(
        SELECT s.task_id FROM awa.celery_results s
         WHERE s.task_id = ANY (p_task_ids) AND s.is_final AND s.state IN ('FAILURE', 'REVOKED')
           AND EXISTS (SELECT FROM (SELECT s.job_id
                                    UNION ALL
                                    SELECT p.job_id FROM awa.celery_chords c
                                      JOIN awa.celery_parts p ON p.group_id = c.group_id
                                     WHERE c.error_job_id = s.job_id AND p.state <> 'SUCCESS') k
                        CROSS JOIN LATERAL awa.find_job(k.job_id) j
                        WHERE j.state IN ('scheduled', 'available', 'running', 'retryable')
                          AND NOT EXISTS (SELECT FROM awa.celery_jobs h
                                           WHERE h.job_id = k.job_id AND h.reported IS NOT NULL)));
BEGIN
    RETURN QUERY
    SELECT u.id, coalesce(e.state, r.state), CASE WHEN e.state IS NULL THEN r.value END, e.error
      FROM unnest(p_task_ids) u(id)
      LEFT JOIN LATERAL (
           SELECT s.state, s.value FROM awa.celery_results s
            WHERE s.task_id = u.id AND s.expires_at > clock_timestamp()
              AND s.task_id <> ALL (retried) OFFSET 0) r ON true
      LEFT JOIN LATERAL (
           SELECT CASE f.state WHEN 'cancelled' THEN 'REVOKED' ELSE 'FAILURE' END AS state,
                  f.errors -> -1 ->> 'error' AS error
             FROM awa.finished_jobs f
            WHERE (r.state IN ('SUCCESS', 'FAILURE', 'REVOKED')) IS NOT TRUE
              AND f.job_id = (SELECT max(j.job_id + 0) FROM awa.celery_jobs j
                               WHERE j.task_id = u.id)
              AND f.state IN ('failed', 'cancelled')
              AND f.errors -> -1 ->> 'kind' IN ('Cancelled', 'DeadlineExceeded', 'RuntimeLost',
                                                'UnknownJobKind', 'Unstorable', 'WorkerKilled')
           OFFSET 0) e ON true
     WHERE coalesce(e.state, r.state) IS NOT NULL;
END $$;

-- Deletes a result or a saved group.
-- index: celery_results primary key
CREATE OR REPLACE FUNCTION awa.celery_forget(p_task_id text) RETURNS void
LANGUAGE sql VOLATILE SECURITY DEFINER AS $$
    DELETE FROM awa.celery_results r WHERE r.task_id = p_task_id;
$$;

-- Sets the size of chords, or adds to it. A chord that has ended starts again.
-- index: celery_chords and celery_parts primary keys
-- bound: the given rows, and the parts of chords that start again
-- params: one row for each chord; null in sizes means unchanged
CREATE OR REPLACE FUNCTION awa.celery_size_chords(p_group_ids text[], p_sizes int[], p_added int[])
RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
BEGIN
    WITH ended AS (
        DELETE FROM awa.celery_chords c
         WHERE c.group_id = ANY (p_group_ids) AND (c.is_joined OR c.error_job_id IS NOT NULL)
           AND p_sizes[array_position(p_group_ids, c.group_id)] IS NOT NULL
        RETURNING c.group_id
    )
    DELETE FROM awa.celery_parts p WHERE p.group_id = ANY (ARRAY(SELECT e.group_id FROM ended e));
    INSERT INTO awa.celery_chords AS c (group_id, size, added)
    SELECT * FROM unnest(p_group_ids, p_sizes, p_added) u(id, size, added) ORDER BY u.id COLLATE "C"
    ON CONFLICT (group_id) DO UPDATE
       SET size = coalesce(excluded.size, c.size), added = c.added + excluded.added,
           changed_at = excluded.changed_at;
END $$;

-- Records how tasks of chord headers have ended, in the transaction that ends their jobs. Returns
-- the chords whose last part this was, with a part that has failed, if any. A chord is returned
-- once with a failure, and once without, also if that takes a retry of the failed jobs.
-- index: celery_chords and celery_parts primary keys
-- bound: the given rows, and the parts of the chords that are complete
-- params: one row for each part
CREATE OR REPLACE FUNCTION awa.celery_end_parts(
    p_group_ids text[], p_task_ids text[], p_job_ids bigint[], p_places int[], p_states text[],
    p_values bytea[]) RETURNS TABLE (group_id text, failed_id text)
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
#variable_conflict use_column
BEGIN
    -- Locks the chords, so that the next statements see the parts of all earlier transactions.
    INSERT INTO awa.celery_chords AS c (group_id)
    SELECT DISTINCT id COLLATE "C" FROM unnest(p_group_ids) id ORDER BY 1
    ON CONFLICT (group_id) DO UPDATE SET changed_at = excluded.changed_at;
    WITH incoming AS MATERIALIZED (
        SELECT u.*, (SELECT true FROM awa.celery_parts p
                      WHERE p.group_id = u.group_id AND p.task_id = u.task_id) AS is_known
          FROM unnest(p_group_ids, p_task_ids, p_job_ids, p_places, p_states, p_values)
               u(group_id, task_id, job_id, place, state, value)
         WHERE NOT (SELECT c.is_joined FROM awa.celery_chords c WHERE c.group_id = u.group_id)
    ), stored AS (
        INSERT INTO awa.celery_parts AS p (group_id, task_id, job_id, place, state, value)
        SELECT g.group_id, g.task_id, g.job_id, g.place, g.state, g.value FROM incoming g
        ON CONFLICT (group_id, task_id) DO UPDATE
           SET job_id = excluded.job_id, place = excluded.place, state = excluded.state,
               value = excluded.value
         WHERE p.state <> 'SUCCESS'
    )
    UPDATE awa.celery_chords c SET ended = c.ended + n.parts
      FROM (SELECT g.group_id, count(*) AS parts FROM incoming g WHERE g.is_known IS NULL
             GROUP BY 1) n
     WHERE c.group_id = n.group_id AND c.group_id = ANY (p_group_ids);
    RETURN QUERY
    WITH complete AS MATERIALIZED (
        SELECT c.group_id, c.error_job_id,
               (SELECT p.task_id FROM awa.celery_parts p
                 WHERE p.group_id = c.group_id AND p.state <> 'SUCCESS'
                 ORDER BY p.place LIMIT 1) AS failed_id
          FROM awa.celery_chords c
         WHERE c.group_id = ANY (p_group_ids) AND NOT c.is_joined AND c.ended >= c.size + c.added
    ), outdated AS (
        DELETE FROM awa.celery_results r WHERE r.state <> 'SUCCESS' AND r.job_id = ANY (ARRAY(
               SELECT k.error_job_id FROM complete k WHERE k.failed_id IS NULL))
    )
    UPDATE awa.celery_chords c
       SET is_joined = k.failed_id IS NULL, error_job_id = coalesce(c.error_job_id, 0)
      FROM complete k
     WHERE c.group_id = k.group_id AND c.group_id = ANY (p_group_ids)
       AND (k.failed_id IS NULL OR k.error_job_id IS NULL)
    RETURNING c.group_id, k.failed_id;
END $$;

-- Keeps tasks from starting, and cancels their jobs. Workers discard the jobs that this misses,
-- because they are claimed, locked or not published yet. Returns the task ids of claimed jobs.
-- moves: available | scheduled | retryable -> cancelled; with p_terminate also running -> cancelled
-- index: celery_revoked primary key, celery_jobs (task_id); the indexes of the functions that it
--        calls
-- bound: the given rows
-- params: task ids or stamps; whether to stop running tasks; whether a worker must hear of each
--         cancelled job, and not only of running ones and those in groups
CREATE OR REPLACE FUNCTION awa.celery_revoke(p_keys text[], p_terminate boolean, p_report boolean)
RETURNS SETOF text
LANGUAGE plpgsql VOLATILE SECURITY DEFINER AS $$
DECLARE
    ids constant bigint[]
        := ARRAY(SELECT j.job_id FROM awa.celery_jobs j WHERE j.task_id = ANY (p_keys) ORDER BY 1);
    w record;
    cancelled bigint[];
    stopped bigint[];
BEGIN
    INSERT INTO awa.celery_revoked (key) SELECT DISTINCT unnest(p_keys) ORDER BY 1
    ON CONFLICT (key) DO UPDATE SET revoked_at = excluded.revoked_at;
    PERFORM awa.cancel_again(ids, NULL);
    SELECT array_agg(k.job_id) AS ids, array_agg(k.lane_id) AS lanes, array_agg(k.lane_seq) AS seqs,
           array_agg(k.slot) AS slots INTO w FROM awa.lock_waiting(ids) k;
    IF w.ids IS NOT NULL THEN
        cancelled := ARRAY(SELECT * FROM awa.cancel_waiting(w.ids, w.lanes, w.seqs, w.slots,
                                                            'revoked'));
    END IF;
    IF p_terminate AND ids <> '{}' THEN
        stopped := ARRAY(SELECT c.job_id FROM awa.cancel_running(ids, 'terminated') c);
    END IF;
    PERFORM awa.record_change(id, 'cancelled with revoke()', NULL, '{}')
       FROM unnest(cancelled || stopped) id;
    -- Workers discard the other tasks later, so their jobs can't name who has revoked them.
    PERFORM awa.add_event('task.revoked', 'celery', NULL, jsonb_build_object('keys', count(*)),
                          NULL, NULL)
       FROM (SELECT unnest(p_keys) COLLATE "C"
             EXCEPT SELECT j.task_id FROM awa.celery_jobs j
                     WHERE j.job_id = ANY (cancelled || stopped)) k
     HAVING count(*) > 0;
    PERFORM awa.enqueue('celery.report_end', json_build_object('job_id', f.job_id), f.queue, 1)
       FROM awa.finished_jobs f
      WHERE f.job_id = ANY (ids) AND f.state = 'cancelled'  -- also by an operator
        AND (f.metadata -> 'celery' ? 'group'
             OR f.job_id = ANY (stopped) OR p_report AND f.job_id = ANY (cancelled));
    RETURN QUERY SELECT j.task_id FROM awa.running_attempts(ids) a
                   JOIN awa.celery_jobs j ON j.job_id = a.job_id;
END $$;

-- Deletes what has expired, and returns the greatest number of rows of one table.
-- index: celery_results (expires_at), celery_jobs (check_at), celery_cancellations (due_at)
-- bound: p_limit rows of each table, and the parts of these chords; reads all of celery_chords and
--        celery_revoked
CREATE OR REPLACE FUNCTION awa.celery_expire(p_limit int, p_now timestamptz) RETURNS int
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    now_ constant timestamptz := coalesce(p_now, clock_timestamp());
    due constant bigint[] := ARRAY(SELECT j.job_id FROM awa.celery_jobs j WHERE j.check_at < now_
                                    ORDER BY j.check_at LIMIT p_limit);
    max_rows int;
BEGIN
    DELETE FROM awa.celery_jobs j WHERE j.job_id = ANY (ARRAY(SELECT unnest(awa.gone_jobs(due))));
    UPDATE awa.celery_jobs j SET check_at = now_ + interval '2 days' WHERE j.job_id = ANY (due);
    WITH results AS (
        DELETE FROM awa.celery_results r WHERE r.task_id = ANY (ARRAY(
               SELECT k.task_id FROM awa.celery_results k WHERE k.expires_at < now_
                ORDER BY k.expires_at LIMIT p_limit FOR UPDATE SKIP LOCKED)) RETURNING 1
    ), chords AS (
        DELETE FROM awa.celery_chords c WHERE c.group_id = ANY (ARRAY(
               SELECT k.group_id FROM awa.celery_chords k
                WHERE k.changed_at < now_ - CASE WHEN k.is_joined AND NOT EXISTS (
                          SELECT FROM awa.celery_parts p WHERE p.group_id = k.group_id)
                      THEN interval '1 hour' ELSE interval '30 days' END
                LIMIT p_limit FOR UPDATE SKIP LOCKED)) RETURNING c.group_id
    ), parts AS (
        DELETE FROM awa.celery_parts p WHERE p.group_id = ANY (ARRAY(SELECT * FROM chords))
    ), revoked AS (
        DELETE FROM awa.celery_revoked r WHERE r.key = ANY (ARRAY(
               SELECT k.key FROM awa.celery_revoked k WHERE k.revoked_at < now_ - interval '3 hours'
                LIMIT p_limit FOR UPDATE SKIP LOCKED)) RETURNING 1
    ), cancellations AS (
        DELETE FROM awa.celery_cancellations c WHERE c.job_id = ANY (ARRAY(
               SELECT k.job_id FROM awa.celery_cancellations k
                WHERE k.due_at < now_ - interval '7 days'
                LIMIT p_limit FOR UPDATE SKIP LOCKED)) RETURNING 1
    )
    SELECT greatest(cardinality(due), (SELECT count(*) FROM results), (SELECT count(*) FROM chords),
                    (SELECT count(*) FROM revoked), (SELECT count(*) FROM cancellations))
    INTO max_rows;
    RETURN max_rows;
END $$;

-- Removes the states and results of erased jobs. A chord that still needs one of them fails.
-- index: each table's index on job_id, celery_results and celery_chords primary keys
-- bound: the given jobs
CREATE OR REPLACE FUNCTION awa.celery_erase(p_ids bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    WITH tasks AS (DELETE FROM awa.celery_jobs j WHERE j.job_id = ANY (p_ids) RETURNING j.task_id)
    DELETE FROM awa.celery_results r WHERE r.task_id = ANY (ARRAY(SELECT * FROM tasks));
    DELETE FROM awa.celery_results r WHERE r.job_id = ANY (p_ids);
    -- A chord's failure quotes a part's error.
    DELETE FROM awa.celery_results r WHERE r.job_id = ANY (ARRAY(
           SELECT c.error_job_id FROM awa.celery_parts p
             JOIN awa.celery_chords c ON c.group_id = p.group_id
            WHERE p.job_id = ANY (p_ids) AND c.error_job_id <> 0));
    UPDATE awa.celery_parts p SET state = 'REVOKED', value = NULL WHERE p.job_id = ANY (p_ids);
END $$;

-- Returns whether `celery beat` publishes an entry that is due, because Awa's scheduler doesn't.
-- moves: nothing -> available
-- index: cron_jobs_declared, cron_ticks primary key; seq scan of runtimes, a small table
-- params: Celery's name of the application; the entry's name and task; its times as in cron_jobs,
--         and its latest and next tick by beat's clock (null: Awa has no such times)
-- The scheduler that advances the stored schedule has the tick, so either one may stop at any time.
CREATE OR REPLACE FUNCTION awa.celery_take_tick(
    p_app text, p_entry text, p_task text, p_cron_expr text, p_every_s int, p_timezone text,
    p_tick timestamptz, p_next timestamptz) RETURNS boolean
LANGUAGE plpgsql VOLATILE SECURITY DEFINER AS $$
DECLARE
    schedule awa.cron_jobs;
    has_worker boolean;
BEGIN
    PERFORM awa.require_read_committed();
    SELECT * INTO schedule FROM awa.cron_jobs c
     WHERE c.app <> '' AND c.options #>> '{metadata,celery,_tick}' = p_entry
       AND coalesce(c.options #>> '{metadata,celery,app}', c.app) = p_app
       AND p_task = CASE c.options ->> 'kind' WHEN 'celery.send_task' THEN c.args ->> 'task'
                                              ELSE c.options ->> 'kind' END
     ORDER BY c.retired_at DESC NULLS FIRST LIMIT 1 FOR UPDATE;
    IF NOT FOUND OR schedule.next_fire_at IS NULL THEN RETURN true; END IF;
    IF schedule.paused_at IS NOT NULL AND schedule.retired_at IS NULL THEN RETURN false; END IF;
    has_worker := schedule.retired_at IS NULL
                  AND EXISTS (SELECT FROM awa.live_schedules() l WHERE l.name = schedule.name);
    IF (schedule.cron_expr, schedule.every_s, schedule.timezone)
       IS DISTINCT FROM (p_cron_expr, p_every_s, p_timezone) THEN
        RETURN NOT has_worker;  -- during a deploy, the times of the workers are in force
    ELSIF p_tick < schedule.next_fire_at THEN
        RETURN p_tick < schedule.created_at;
    ELSIF has_worker THEN  -- as the leader would, so that the tick's history has its job
        PERFORM awa.enqueue_ticks(ARRAY[schedule.name], ARRAY[p_next], ARRAY[schedule.name],
                                  ARRAY[p_tick]);
        RETURN false;
    END IF;
    UPDATE awa.cron_jobs c
       SET next_fire_at = p_next, last_tick_at = p_tick, fired_at = clock_timestamp(),
           fired_count = c.fired_count + 1
     WHERE c.name = schedule.name;
    -- The record keeps a backfill from repeating the tick.
    INSERT INTO awa.cron_ticks (name, tick, state) VALUES (schedule.name, p_tick, 'enqueued')
    ON CONFLICT (name, tick) DO NOTHING;
    RETURN FOUND;
END $$;
