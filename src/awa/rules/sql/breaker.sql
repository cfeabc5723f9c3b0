-- Rules with the action `breaker`. The watcher moves each value through these states:
--
--   closed      -> open        its service is down (see awa.breaker_verdicts)
--   open        -> recovering  a probe has succeeded
--   open        -> overdue     max_open_seconds have passed since it opened
--   overdue     -> recovering  an attempt has succeeded
--   both        -> closed      it holds no job, and none has failed for ten minutes
--   recovering  -> open        the waves fail (overdue, if that time has passed)
--   recovering  -> closed      the waves have caught up with the held jobs, or have their full size,
--                              and fewer attempts fail than `failure_rate`
--
-- A closed value keeps its row for a while, so that the failures from before don't count again.

-- Runs one step of a breaker, and returns whether it has opened for a value.
-- index: rule_tallies (rule_id, is_merged, at), the indexes of awa.breaker_verdicts and
--        awa.lock_next_wave
-- bound: the new tallies; the values that have new attempts or are due, for at most 0.2 s
CREATE OR REPLACE FUNCTION awa.watch_breaker(p_rule awa.rules) RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    now_ constant timestamptz := clock_timestamp();
    longest constant interval := make_interval(
        secs => coalesce((p_rule.spec ->> 'max_open_seconds')::float8, 86400));
    new_tallies constant awa.rule_tallies := awa.merge_tallies(p_rule.id);
    verdict record;
    struggling bigint[] := '{}';
    value awa.rule_values;
    has_opened boolean := false;
BEGIN
    -- 1. Open the breaker for the values that fail.
    FOR verdict IN SELECT * FROM awa.breaker_verdicts(p_rule, ARRAY(
            SELECT tally.key FROM unnest(new_tallies.keys, new_tallies.failed) tally(key, jobs)
             WHERE tally.jobs > 0
            UNION SELECT tracked.value_key FROM awa.rule_values tracked
             WHERE tracked.rule_id = p_rule.id AND tracked.state = 'recovering'
               AND (awa.last_failure(tracked.rule_id, tracked.value_key)).at
                   > greatest(tracked.since, now_ - interval '10 minutes'))) LOOP
        IF verdict.is_struggling THEN struggling := struggling || verdict.value_key; END IF;
        CONTINUE WHEN verdict.opens IS NOT TRUE;
        -- The next recovery begins with a larger wave, in case some calls still succeed.
        UPDATE awa.rule_values tracked
           SET state = CASE WHEN tracked.opened_at + longest < now_ THEN 'overdue' ELSE 'open' END,
               since = clock_timestamp(), wave = 0, pending = 0,
               due_at = awa.next_probe_at(now_, now_),
               first_wave = greatest(tracked.first_wave, 2 * tracked.wave)
         WHERE tracked.rule_id = p_rule.id AND tracked.value_key = verdict.value_key
           AND tracked.state = 'recovering';
        CONTINUE WHEN FOUND;
        PERFORM awa.open_value(p_rule.id, verdict.value_key, (awa.last_failure(
                                   p_rule.id, verdict.value_key)).value, verdict.healthy_at);
        has_opened := true;
    END LOOP;
    -- 2. Move open values on, if a probe has succeeded or their time is up.
    PERFORM awa.note_probes(new_tallies, now_);
    UPDATE awa.rule_values tracked SET state = 'overdue', since = clock_timestamp(), due_at = now_
     WHERE tracked.rule_id = p_rule.id AND tracked.state = 'open'
       AND tracked.opened_at + longest < now_;
    -- 3. Send the probes and waves that are due. The order is random, because time may run out.
    FOR value IN SELECT * FROM awa.rule_values tracked
                  WHERE tracked.rule_id = p_rule.id AND awa.is_tripped(tracked.state)
                    AND tracked.due_at NOT BETWEEN now_ + interval '1 microsecond'
                                         AND now_ + interval '2 minutes'  -- the clock was set back
                  ORDER BY random() LOOP
        IF value.state = 'recovering' THEN
            PERFORM awa.send_wave(value, awa.observes(p_rule.spec),
                value.value_key = ANY (struggling) AND now_ < value.opened_at + longest);
        ELSE PERFORM awa.send_probes(value, awa.observes(p_rule.spec)); END IF;
        EXIT WHEN clock_timestamp() > now_ + interval '0.2 s';
    END LOOP;
    PERFORM awa.forget_evidence(p_rule.id);
    RETURN has_opened;
END $$;

-- Counts the ends of probes and waves, and begins the recovery of values whose probe has succeeded.
CREATE OR REPLACE FUNCTION awa.note_probes(p_news awa.rule_tallies, p_now timestamptz) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    -- The pause follows the last failure, so a probe without a result is replaced at once.
    UPDATE awa.rule_values tracked
       SET pending
               = greatest(tracked.pending - tally.succeeded - tally.failed - tally.undecided, 0),
           due_at = CASE WHEN tracked.state = 'open' THEN greatest(p_now, awa.next_probe_at(
                             tracked.since,
                             (awa.last_failure(tracked.rule_id, tracked.value_key)).at))
                         ELSE tracked.due_at END
      FROM unnest(p_news.keys, p_news.succeeded, p_news.failed, p_news.undecided)
           tally(key, succeeded, failed, undecided)
     WHERE tracked.rule_id = p_news.rule_id AND tracked.value_key = tally.key
       AND tracked.pending > 0;
    -- An attempt that succeeds before the first probe is from before the outage.
    UPDATE awa.rule_values tracked
       SET state = 'recovering', since = clock_timestamp(), due_at = p_now, wave = 0, pending = 0
      FROM unnest(p_news.keys, p_news.succeeded) tally(key, jobs)
     WHERE tracked.rule_id = p_news.rule_id AND tracked.value_key = tally.key AND tally.jobs > 0
       AND tracked.state IN ('open', 'overdue') AND tracked.wave > 0;
END $$;

-- Opens a breaker for a value that is closed.
CREATE OR REPLACE FUNCTION awa.open_value(p_rule uuid, p_key bigint, p_value text,
                                          p_healthy_at timestamptz) RETURNS void
LANGUAGE sql VOLATILE AS $$
    DELETE FROM awa.rule_values tracked
     WHERE tracked.rule_id = p_rule AND tracked.value_key = p_key AND tracked.state = 'closed';
    INSERT INTO awa.rule_values (rule_id, value_key, value, state, healthy_at, due_at)
    VALUES (p_rule, p_key, left(p_value, 200), 'open', p_healthy_at,
            awa.next_probe_at(clock_timestamp(), clock_timestamp()))
    ON CONFLICT DO NOTHING;
$$;

-- Returns the latest failure of a value, or null.
-- index: rule_failures (rule_id, value_key, at)
CREATE OR REPLACE FUNCTION awa.last_failure(p_rule uuid, p_key bigint) RETURNS awa.rule_failures
LANGUAGE sql STABLE AS $$
    SELECT * FROM awa.rule_failures failure
     WHERE failure.rule_id = p_rule AND failure.value_key = p_key
     ORDER BY failure.at DESC LIMIT 1;
$$;

-- The longest time between two probes: a minute, with the watcher's interval.
CREATE OR REPLACE FUNCTION awa.longest_pause() RETURNS interval
LANGUAGE sql IMMUTABLE RETURN interval '58 seconds';

-- Returns when the next probe is due after a failure. The pause is a tenth of the time since the
-- breaker opened, so it prolongs an outage by at most that share.
CREATE OR REPLACE FUNCTION awa.next_probe_at(p_since timestamptz, p_failed_at timestamptz)
RETURNS timestamptz
LANGUAGE sql STABLE RETURN p_failed_at
    + least(greatest((p_failed_at - p_since) / 10, interval '0.9 seconds'), awa.longest_pause());

-- Returns whether the handler of a failure may still occupy its thread. Each further probe would
-- then take another slot. By default, a worker reports a lost slot within seven seconds.
CREATE OR REPLACE FUNCTION awa.may_still_hang(p_failure awa.rule_failures) RETURNS boolean
LANGUAGE sql VOLATILE AS $$
    SELECT p_failure.has_overrun AND p_failure.at BETWEEN clock_timestamp() - CASE
               WHEN EXISTS (SELECT FROM awa.deferred_jobs deferred, awa.runtimes worker
                             WHERE deferred.job_id = p_failure.job_id AND worker.state = 'alive'
                               AND deferred.kind = ANY (worker.lost_kinds))
               THEN awa.longest_pause() ELSE interval '7 seconds' END AND clock_timestamp();
$$;

-- Lets the next probe of an open or overdue value through, or closes the breaker for it.
-- moves: available (held) | scheduled | retryable -> available
-- bound: 2,000 jobs
-- params: the value, which is due; whether the rule only observes
-- A probe that ends without a result is replaced by two probes. Otherwise, jobs that expire and
-- workflows that go to sleep would be released one at a time. Two more probes also start if a probe
-- has run much longer than a failure takes, so that slots don't stay idle during a long job.
CREATE OR REPLACE FUNCTION awa.send_probes(p_value awa.rule_values, p_observes boolean) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    probes_max constant int := 2000;
    now_ constant timestamptz := clock_timestamp();
    failure constant awa.rule_failures := awa.last_failure(p_value.rule_id, p_value.value_key);
    patience constant interval := make_interval(secs => 2 * coalesce(failure.took_s, 0) + 5);
    probes int := 2 * (p_value.wave - p_value.pending);
    ids bigint[] := '{}';
BEGIN
    IF NOT p_observes THEN
        IF p_value.state = 'open' AND awa.may_still_hang(failure) THEN RETURN; END IF;
        IF failure.at > p_value.turn_at THEN
            probes := 1;
        ELSIF p_value.state = 'open' AND p_value.pending > 0 AND probes = 0
              AND now_ >= p_value.turn_at + patience THEN
            probes := (SELECT 2 * count(*) FROM awa.running_under_breaker(p_value.rule_id) running
                        WHERE running.value_key = p_value.value_key AND p_value.turn_at <= (
                              SELECT ruled.at FROM awa.rule_jobs ruled
                               WHERE ruled.rule_id = p_value.rule_id
                                 AND ruled.job_id = running.job_id));
            -- The last probes haven't started yet.
            IF probes = 0 AND now_ < p_value.turn_at + awa.longest_pause() THEN RETURN; END IF;
        END IF;
        ids := awa.lock_next_wave(p_value, least(greatest(probes, 1), probes_max));
        IF ids = '{}' THEN  -- the next job that arrives is the probe
            UPDATE awa.rule_values tracked SET state = 'closed', since = now_
             WHERE tracked.rule_id = p_value.rule_id AND tracked.value_key = p_value.value_key
               AND now_ - interval '10 minutes' > greatest(
                   tracked.since, failure.at,
                   CASE WHEN failure.is_requested THEN failure.run_at END);
            RETURN;
        END IF;
    END IF;
    -- The end of a probe makes the next one due sooner.
    UPDATE awa.rule_values tracked
       SET due_at = now_ + CASE tracked.state WHEN 'open' THEN least(patience, awa.longest_pause())
                                                  ELSE '0.9 seconds' END,
           wave = greatest(cardinality(ids), 1), pending = cardinality(ids), turn_at = now_,
           had_untried = EXISTS (
               SELECT FROM awa.deferred_jobs deferred
                WHERE deferred.job_id = ANY (ids) AND coalesce(deferred.errors, '[]') = '[]')
     WHERE tracked.rule_id = p_value.rule_id AND tracked.value_key = p_value.value_key;
    IF ids <> '{}' THEN PERFORM awa.admit_jobs(p_value.rule_id, ids, true); END IF;
END $$;

-- Returns whether a job with one attempt left has failed early in a recovery, and nothing has
-- succeeded since. The job may be at fault, but the service may also be down again.
-- index: rule_tallies (rule_id, is_merged, at)
CREATE OR REPLACE FUNCTION awa.is_last_attempt_at_risk(p_value awa.rule_values) RETURNS boolean
LANGUAGE sql VOLATILE AS $$
    SELECT (failure.is_urgent AND failure.at > p_value.since
            AND clock_timestamp() < p_value.since + awa.longest_pause() AND NOT EXISTS (
            SELECT FROM awa.rule_tallies tally,
                   unnest(tally.keys, tally.succeeded) successes(key, jobs)
             WHERE tally.rule_id = failure.rule_id AND tally.is_merged AND tally.at > failure.at
               AND successes.key = failure.value_key AND successes.jobs > 0)) IS TRUE
      FROM awa.last_failure(p_value.rule_id, p_value.value_key) failure;
$$;

-- Lets the next wave of a recovering value through, and closes the breaker with the last one.
-- moves: available (held) | scheduled | retryable -> available
-- bound: 2,000 jobs, and 10,000 more that are woken with the last wave
-- params: as awa.send_probes; whether too many attempts fail for a larger wave or the last one
CREATE OR REPLACE FUNCTION awa.send_wave(p_value awa.rule_values, p_observes boolean,
                                         p_is_struggling boolean) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    wave_max constant int := 2000;
    proven_wave constant int := 20;  -- a wave of this size without a failure proves the service
    now_ constant timestamptz := clock_timestamp();
    size constant int := least(wave_max, greatest(
        p_value.first_wave, p_value.wave * CASE WHEN p_is_struggling THEN 1 ELSE 2 END));
    ids bigint[] := '{}';
    may_wait constant boolean :=
        now_ > p_value.due_at AND now_ < p_value.due_at + interval '10 seconds';
    is_last boolean;
BEGIN
    -- A few long jobs mustn't hold up the next wave.
    IF may_wait AND p_value.pending * 4 > p_value.wave THEN RETURN; END IF;
    IF NOT p_observes THEN
        ids := awa.lock_next_wave(p_value, size);
        IF p_value.wave = wave_max THEN
            ids := ids || awa.end_outage_backoffs(p_value, 5 * wave_max);
        END IF;
    END IF;
    -- The jobs that it has delayed stay protected until their attempts have ended.
    IF ids = '{}' AND (may_wait AND p_value.pending > 0 OR awa.is_last_attempt_at_risk(p_value))
    THEN RETURN; END IF;
    is_last := NOT p_is_struggling AND (
        p_value.wave = wave_max OR p_value.wave > 0 AND ids = '{}'
        OR p_value.wave >= proven_wave AND cardinality(ids) < size
           AND ((awa.last_failure(p_value.rule_id, p_value.value_key)).at
                > p_value.turn_at) IS NOT TRUE);
    IF ids <> '{}' THEN PERFORM awa.admit_jobs(p_value.rule_id, ids, true); END IF;
    UPDATE awa.rule_values tracked
       SET state = CASE WHEN is_last THEN 'closed' ELSE tracked.state END,
           since = CASE WHEN is_last THEN now_ ELSE tracked.since END,
           due_at = now_ + interval '0.9 seconds', turn_at = now_, wave = size,
           pending = cardinality(ids)
     WHERE tracked.rule_id = p_value.rule_id AND tracked.value_key = p_value.value_key;
END $$;

-- Locks and returns the next probes or the next wave of a value. Jobs with the fewest failures come
-- first, then jobs whose last failure is oldest. If too few jobs are held, it ends backoffs early.
-- bound: p_limit and 100 more of the first and of the last held jobs
-- Probes are chosen at random, because faulty jobs are often next to each other in the queue.
CREATE OR REPLACE FUNCTION awa.lock_next_wave(p_value awa.rule_values, p_limit int) RETURNS bigint[]
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    ids bigint[];
BEGIN
    ids := ARRAY(
        SELECT job.job_id FROM awa.deferred_jobs job
         WHERE job.job_id = ANY (ARRAY(
                   (SELECT held.job_id FROM awa.held_by_value held
                     WHERE held.rule_id = p_value.rule_id AND held.value_key = p_value.value_key
                     ORDER BY held.queue, held.priority, held.run_at, held.job_id
                     LIMIT p_limit + 100)
                   UNION
                   (SELECT held.job_id FROM awa.held_by_value held
                     WHERE held.rule_id = p_value.rule_id AND held.value_key = p_value.value_key
                     ORDER BY held.queue DESC, held.priority DESC, held.run_at DESC,
                              held.job_id DESC
                     LIMIT p_limit + 100)))
           AND (job.held_by = p_value.rule_id) IS TRUE
         ORDER BY coalesce(jsonb_array_length(job.errors), 0),
                  job.max_attempts = 1 AND p_value.state = 'open',
                  job.errors -> -1 ->> 'at', CASE WHEN p_value.state = 'open' THEN random() END,
                  job.priority, job.run_at, job.job_id
         LIMIT p_limit FOR UPDATE SKIP LOCKED);
    RETURN ids || awa.end_outage_backoffs(p_value, p_limit - cardinality(ids));
END $$;

-- Returns the failures of a value since it was last healthy, oldest first.
-- index: rule_failures (rule_id, value_key, at)
CREATE OR REPLACE FUNCTION awa.failures_of_outage(p_value awa.rule_values)
RETURNS SETOF awa.rule_failures
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT failure.* FROM awa.rule_failures failure
     WHERE failure.rule_id = (p_value).rule_id AND failure.value_key = (p_value).value_key
       AND failure.at > (p_value).healthy_at
     ORDER BY failure.at;
END;

-- Locks jobs that sleep in a backoff because of an outage, makes them due, and returns them.
-- index: the indexes of awa.failures_of_outage, deferred_jobs primary key
-- bound: the value's failures of the outage, and those that awa.forget_evidence has left before it
-- These jobs keep their due time:
--  * those whose task has chosen it, or an operator;
--  * those that fail in the waves, or a few bad ones would fill each wave;
--  * those that also failed before the outage, or many bad ones would open the breaker again.
CREATE OR REPLACE FUNCTION awa.end_outage_backoffs(p_value awa.rule_values, p_limit int)
RETURNS bigint[]
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    ids constant bigint[] := ARRAY(
        SELECT locked.job_id
          FROM (SELECT failure.job_id, failure.run_at FROM awa.failures_of_outage(p_value) failure
                 WHERE failure.run_at > now() AND NOT failure.is_requested
                   AND (p_value.state <> 'recovering' OR failure.at < p_value.since)
                   AND failure.job_id NOT IN (SELECT earlier.job_id FROM awa.rule_failures earlier
                                               WHERE earlier.rule_id = p_value.rule_id
                                                 AND earlier.value_key = p_value.value_key
                                                 AND earlier.at <= p_value.healthy_at)
                OFFSET 0) failure
         CROSS JOIN LATERAL (
               SELECT job.job_id FROM awa.deferred_jobs job
                WHERE job.job_id = failure.job_id AND (job.run_at = failure.run_at) IS TRUE
                  AND (job.state IN ('scheduled', 'retryable')) IS TRUE
                  FOR UPDATE SKIP LOCKED) locked
         LIMIT p_limit);
BEGIN
    UPDATE awa.deferred_jobs locked SET run_at = clock_timestamp() WHERE locked.job_id = ANY (ids);
    RETURN ARRAY(SELECT DISTINCT unnest(ids));  -- a deploy may have copied a failure twice
END $$;
