-- How the watcher decides from the evidence that a service is down. See
-- docs/internals/rules.md#breakers.

-- Merges the tallies that workers have added into one row, and returns it.
-- Attempts from a time without a leader count as undecided, because they may describe an outage
-- that is over. They can't be dropped, or the watcher would go on waiting for the end of a probe.
CREATE OR REPLACE FUNCTION awa.merge_tallies(p_rule uuid) RETURNS awa.rule_tallies
LANGUAGE sql VOLATILE AS $$
    WITH new AS (
        DELETE FROM awa.rule_tallies tally
         WHERE tally.ctid = ANY (ARRAY(SELECT unmerged.ctid FROM awa.rule_tallies unmerged
                                        WHERE unmerged.rule_id = p_rule AND NOT unmerged.is_merged
                                        ORDER BY unmerged.at DESC LIMIT 50000))
        RETURNING tally.*
    )
    INSERT INTO awa.rule_tallies (rule_id, is_merged, size, keys, succeeded, failed, undecided)
    SELECT p_rule, true, count(*), array_agg(total.key), array_agg(total.succeeded),
           array_agg(total.failed), array_agg(total.undecided)
      FROM (SELECT counts.key, sum(counts.succeeded * (1 - age.old)) AS succeeded,
                   sum(counts.failed * (1 - age.old)) AS failed,
                   sum(coalesce(counts.undecided, 0) + (counts.succeeded + counts.failed) * age.old)
                       AS undecided
              FROM new fresh
             CROSS JOIN LATERAL (
                   SELECT (fresh.at <= clock_timestamp() - interval '30 s')::int) age(old)
             CROSS JOIN LATERAL unnest(fresh.keys, fresh.succeeded, fresh.failed, fresh.undecided)
                                counts(key, succeeded, failed, undecided)
             GROUP BY 1) total
    HAVING count(*) > 0
    RETURNING *;
$$;

-- Summarizes the recent failures of a value: whether there are too many to blame on a few faulty
-- jobs, whether a job has at most one attempt left, and the share without a requested retry time.
-- `has_outlasted` means that failures continued after the retry time that the first one requested.
-- index: rule_failures (rule_id, value_key, at)
-- bound: the first failure, and the last 100
CREATE OR REPLACE FUNCTION awa.describe_failures(
    p_rule awa.rules, p_key bigint, p_since timestamptz, p_jobs_min int,
    OUT has_enough_jobs boolean, OUT is_urgent boolean, OUT plain_share numeric,
    OUT has_outlasted boolean, OUT first_seq bigint, OUT last_seq bigint)
LANGUAGE sql VOLATILE AS $$
    WITH failures AS NOT MATERIALIZED (
        SELECT failure.* FROM awa.rule_failures failure
         WHERE failure.rule_id = p_rule.id AND failure.value_key = p_key
           AND failure.at > greatest(p_since, p_rule.created_at)
    )
    SELECT count(DISTINCT recent.job_id)
               >= least(p_jobs_min, CASE WHEN bool_or(recent.is_urgent) THEN 2 END),
           bool_or(recent.is_urgent), avg((NOT recent.is_requested)::int),
           max(recent.at) > (SELECT failures.run_at FROM failures ORDER BY failures.at LIMIT 1),
           min(recent.lane_seq), max(recent.lane_seq)
      FROM (SELECT * FROM failures ORDER BY failures.at DESC LIMIT 100) recent;
$$;

-- Judges closed and recovering values by their attempts since their last change of state. Returns
-- whether the breaker opens, whether `failure_rate` is reached, and when each was last healthy.
-- index: rule_tallies (rule_id, is_merged, at), the indexes of awa.describe_failures and
--        awa.open_attempts
-- bound: the given keys; the rule's tallies, if enough jobs have failed
-- A failure that requests a retry time may come from a quota. It counts only if a job is about to
-- run out of attempts, or if nothing has succeeded by that time. Jobs are protected during a
-- recovery, so only consecutive failures end it. Failures are often quicker than successes, so an
-- attempt that is still running interrupts a series of failures.
CREATE OR REPLACE FUNCTION awa.breaker_verdicts(p_rule awa.rules, p_keys bigint[])
RETURNS TABLE (value_key bigint, opens boolean, is_struggling boolean, healthy_at timestamptz)
LANGUAGE plpgsql VOLATILE SET enable_hashjoin = on AS $$
#variable_conflict use_column
DECLARE
    rate constant numeric := coalesce((p_rule.spec ->> 'failure_rate')::numeric, 0.5);
    attempts_min constant int := p_rule.spec ->> 'min_attempts';
    recent constant int := greatest(100, attempts_min);
BEGIN
    IF p_keys = '{}' THEN RETURN; END IF;
    RETURN QUERY
    WITH suspects AS MATERIALIZED (
        SELECT given.key, phase.*,
               CASE WHEN summary.is_urgent THEN 1 ELSE summary.plain_share END AS counted_share
          FROM unnest(p_keys) given(key)
          LEFT JOIN awa.rule_values tracked
            ON tracked.rule_id = p_rule.id AND tracked.value_key = given.key
         CROSS JOIN LATERAL (  -- each handler that passes its deadline may take a slot
               SELECT coalesce(tracked.since, '-infinity'),
                      coalesce(tracked.state, 'closed') = 'closed',
                      least(5, attempts_min,
                            CASE WHEN (awa.last_failure(p_rule.id, given.key)).has_overrun
                                 THEN 2 END)
               ) phase(since, is_closed, run_min)
         CROSS JOIN LATERAL awa.describe_failures(p_rule, given.key, phase.since,
                                                  phase.run_min) summary
         WHERE phase.is_closed AND summary.has_enough_jobs OR tracked.state = 'recovering'
    ), tallies AS (
        SELECT counts.key, tally.at, counts.failed, attempts,
               sum(attempts) OVER (PARTITION BY counts.key ORDER BY tally.at DESC) - attempts
                   AS newer,
               max(tally.at) FILTER (WHERE counts.succeeded > 0) OVER (PARTITION BY counts.key)
                   AS succeeded_at
          FROM awa.rule_tallies tally
         CROSS JOIN LATERAL unnest(tally.keys, tally.succeeded, tally.failed)
               counts(key, succeeded, failed)
         CROSS JOIN LATERAL (SELECT counts.succeeded + counts.failed) decided(attempts)
          JOIN suspects suspect ON suspect.key = counts.key AND tally.at > suspect.since
         WHERE tally.rule_id = p_rule.id AND tally.is_merged AND attempts > 0
           -- Evaluated once, so that no tally is read without a suspect.
           AND EXISTS (SELECT FROM suspects)
    ), totals AS (
        -- `weight` is how many attempts of a tally are among the `recent` last ones.
        SELECT tally.key, tally.succeeded_at,
               max(tally.at) FILTER (WHERE tally.failed = 0) AS healthy_at,
               sum(tally.failed) FILTER (WHERE (tally.at <= tally.succeeded_at) IS NOT TRUE)
                   AS in_a_row,
               sum(weight) AS attempts,
               sum(weight::numeric * tally.failed / tally.attempts) AS failed
          FROM tallies tally, least(tally.attempts, greatest(0, recent - tally.newer)) weight
         GROUP BY tally.key, tally.succeeded_at
    ), running AS MATERIALIZED (SELECT * FROM awa.running_under_breaker(p_rule.id))
    SELECT suspect.key,
           -- It opens for a high rate of failures, or for a long enough series of them.
           suspect.is_closed AND trend.is_struggling
              AND total.attempts >= coalesce(attempts_min, 20)
           OR trend.run
               >= coalesce(CASE WHEN suspect.is_closed THEN attempts_min END, suspect.run_min)
              AND (summary.has_enough_jobs OR NOT suspect.is_closed)
              AND trend.run >= (SELECT suspect.run_min * (1 + count(*)) FROM running in_flight
                                 WHERE in_flight.value_key = suspect.key
                                   AND in_flight.lane_seq
                                           BETWEEN summary.first_seq AND summary.last_seq),
           trend.is_struggling, greatest(suspect.since, total.healthy_at)
      FROM suspects suspect
      JOIN totals total USING (key), greatest(suspect.since, total.succeeded_at) run_since,
           awa.describe_failures(p_rule, suspect.key, run_since, suspect.run_min) summary,
           LATERAL (SELECT total.failed * suspect.counted_share >= rate * total.attempts,
                           round(total.in_a_row * CASE
                               WHEN summary.has_outlasted OR run_since = '-infinity'
                                    OR suspect.is_closed AND summary.is_urgent THEN 1
                               ELSE summary.plain_share END)
                   ) trend(is_struggling, run);
END $$;

-- Returns the open attempts that a breaker matches.
-- index: the indexes of awa.open_attempts and awa.breakers_of
CREATE OR REPLACE FUNCTION awa.running_under_breaker(p_rule uuid)
RETURNS TABLE (value_key bigint, lane_seq bigint, job_id bigint)
LANGUAGE sql VOLATILE AS $$
    SELECT matched.value_key, matched.lane_seq, matched.job_id
      FROM (SELECT array_agg(attempt.lane_id) AS lanes, array_agg(attempt.lane_seq) AS seqs
              FROM awa.runtimes worker,
                   awa.open_attempts(worker.id, worker.open_since - interval '1 second') attempt
             WHERE worker.state = 'alive') running,
           awa.breakers_of(running.lanes, running.seqs) matched
     WHERE matched.rule_id = p_rule;
$$;

-- Deletes what a breaker no longer reads. It keeps evidence for a day, so that it also sees an
-- outage with little traffic. With much traffic it keeps ten minutes, or 200,000 tallied values.
-- The failures of an outage stay until its end.
-- bound: the rule's tallies, and 5,000 failures
CREATE OR REPLACE FUNCTION awa.forget_evidence(p_rule uuid) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    size_max constant int := 200000;
    tallies_max constant int := 1200;  -- ten minutes, if each step of the watcher has added one
    horizon timestamptz;
BEGIN
    SELECT greatest(max(cumulative.at), clock_timestamp() - interval '1 day') INTO horizon
      FROM (SELECT tally.at, sum(tally.size) OVER newer AS size, count(*) OVER newer AS tallies
              FROM awa.rule_tallies tally WHERE tally.rule_id = p_rule AND tally.is_merged
            WINDOW newer AS (ORDER BY tally.at DESC)) cumulative
     WHERE cumulative.size > size_max OR cumulative.tallies > tallies_max;
    DELETE FROM awa.rule_tallies tally
     WHERE tally.rule_id = p_rule AND tally.is_merged AND tally.at <= horizon;
    horizon := least(horizon, clock_timestamp() - interval '10 minutes');
    DELETE FROM awa.rule_values tracked
     WHERE tracked.rule_id = p_rule AND tracked.state = 'closed' AND tracked.since < horizon;
    DELETE FROM awa.rule_failures failure WHERE failure.ctid = ANY (ARRAY(
        SELECT outdated.ctid FROM awa.rule_failures outdated
         WHERE outdated.at < horizon AND (outdated.rule_id = p_rule) IS TRUE AND NOT EXISTS (
               SELECT FROM awa.rule_values tracked
                WHERE tracked.rule_id = p_rule AND tracked.value_key = outdated.value_key
                  AND awa.is_tripped(tracked.state))
         LIMIT 5000 FOR UPDATE SKIP LOCKED));
END $$;
