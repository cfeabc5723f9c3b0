-- Restarts a schedule's tick history, because its earlier ticks had other times.
-- awa.use_declaration compares intervals.
-- A schedule that runs again after its end hasn't missed the ticks in between.
CREATE OR REPLACE FUNCTION awa.restart_tick_records() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    new.recorded_since := clock_timestamp();
    RETURN new;
END $$;

CREATE OR REPLACE TRIGGER restart_records BEFORE UPDATE OF cron_expr, timezone, start_at, end_at
    ON awa.cron_jobs FOR EACH ROW
    WHEN ((old.cron_expr, old.timezone, old.start_at)
          IS DISTINCT FROM (new.cron_expr, new.timezone, new.start_at)
          OR old.next_fire_at IS NULL AND old.end_at < coalesce(new.end_at, 'infinity')
             AND old.end_at < clock_timestamp())
    EXECUTE FUNCTION awa.restart_tick_records();

-- Enqueues the jobs of the ticks that a backfill has queued, oldest first. Returns their ids, and
-- whether another call can continue at once.
-- moves: nothing -> available
-- index: cron_jobs primary key, cron_ticks (name, tick) of queued ticks
-- bound: p_limit ticks; waits up to 1 s for each lock
-- The jobs of a unique schedule would be duplicates of each other, so each tick waits until the key
-- is free. Pausing the schedule after the backfill stops the ticks that are still queued.
CREATE OR REPLACE FUNCTION awa.enqueue_backfilled(p_name text, p_limit int, OUT job_ids bigint[],
                                                  OUT more boolean)
LANGUAGE plpgsql VOLATILE SET lock_timeout = '1s' AS $$
DECLARE
    schedule awa.cron_jobs;
    due timestamptz;
    enqueued record;
    state_ text;
BEGIN
    PERFORM awa.require_read_committed();
    job_ids := '{}'; more := false;
    SELECT * INTO schedule FROM awa.cron_jobs c WHERE c.name = p_name AND c.retired_at IS NULL
       FOR UPDATE;
    FOR due IN SELECT t.tick FROM awa.cron_ticks t
                WHERE t.name = schedule.name AND t.state = 'queued'
                  AND (schedule.paused_at > t.backfilled_at) IS NOT TRUE
                ORDER BY t.tick LIMIT p_limit LOOP
        enqueued := awa.enqueue_late_tick(schedule, due);
        more := enqueued.outcome = 'inserted' OR NOT EXISTS (
            SELECT FROM awa.find_job(enqueued.job_id) j WHERE j.finalized_at IS NULL);
        EXIT WHEN NOT more;
        state_ := CASE enqueued.outcome WHEN 'inserted' THEN 'enqueued' ELSE 'skipped' END;
        IF state_ = 'enqueued' THEN job_ids := job_ids || enqueued.job_id; END IF;
        UPDATE awa.cron_ticks t
           SET state = state_, job_id = enqueued.job_id,
               check_at = CASE state_ WHEN 'enqueued' THEN now() END
         WHERE t.name = p_name AND t.tick = due;
    END LOOP;
    UPDATE awa.cron_jobs c SET fired_count = c.fired_count + cardinality(job_ids)
     WHERE c.name = p_name AND job_ids <> '{}';
END $$;

-- Enqueues the job of a past tick, with the tick as its run_at. It never replaces the job of
-- another tick. Returns the same as awa.enqueue_scheduled.
-- moves: nothing -> available
CREATE OR REPLACE FUNCTION awa.enqueue_late_tick(
    p_schedule awa.cron_jobs, p_tick timestamptz, OUT job_id bigint, OUT outcome text)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    options constant jsonb := p_schedule.options;
BEGIN
    IF options -> 'unique_opts' ->> 'on_conflict' = 'replace' THEN
        job_id := awa.unique_holder(options ->> 'kind', p_schedule.args,
                                    coalesce(options ->> 'queue', 'default'),
                                    options -> 'unique_opts', p_tick, options -> 'metadata');
        outcome := 'conflict';
        IF job_id IS NOT NULL THEN RETURN; END IF;
    END IF;
    p_schedule.options := options || jsonb_build_object('run_at', p_tick);
    SELECT e.job_id, e.outcome INTO job_id, outcome
      FROM awa.enqueue_scheduled(p_schedule, p_tick) e;
END $$;
