-- How the watcher decides from the evidence that a service is down. See
-- docs/internals/rules.md#breakers.

-- Merges the tallies that workers have added into one row, and returns it.
-- Attempts from a time without a leader count as undecided, because they may describe an outage
-- that is over. They can't be dropped, or the watcher would go on waiting for the end of a probe.
CREATE OR REPLACE FUNCTION awa.merge_tallies(p_rule uuid) RETURNS awa.rule_tallies
LANGUAGE sql VOLATILE AS $$
    WITH new AS (
        DELETE FROM awa.rule_tallies t
         WHERE t.ctid = ANY (ARRAY(SELECT x.ctid FROM awa.rule_tallies x
                                    WHERE x.rule_id = p_rule AND NOT x.is_merged
                                    ORDER BY x.at DESC LIMIT 50000))
        RETURNING t.*
    )
    INSERT INTO awa.rule_tallies (rule_id, is_merged, size, keys, succeeded, failed, undecided)
    SELECT p_rule, true, count(*), array_agg(k.key), array_agg(k.succeeded), array_agg(k.failed),
           array_agg(k.undecided)
      FROM (SELECT u.key, sum(u.succeeded * (1 - o.old)) AS succeeded,
                   sum(u.failed * (1 - o.old)) AS failed,
                   sum(coalesce(u.undecided, 0) + (u.succeeded + u.failed) * o.old) AS undecided
              FROM new n
             CROSS JOIN LATERAL (SELECT (n.at <= clock_timestamp() - interval '30 s')::int) o(old)
             CROSS JOIN LATERAL unnest(n.keys, n.succeeded, n.failed, n.undecided)
                                u(key, succeeded, failed, undecided)
             GROUP BY 1) k
    HAVING count(*) > 0
    RETURNING *;
$$;

DROP FUNCTION IF EXISTS awa.failing_values, awa.failed_positions, awa.enough_jobs_fail;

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
        SELECT f.* FROM awa.rule_failures f
         WHERE f.rule_id = p_rule.id AND f.value_key = p_key
           AND f.at > greatest(p_since, p_rule.created_at)
    )
    SELECT count(DISTINCT k.job_id) >= least(p_jobs_min, CASE WHEN bool_or(k.is_urgent) THEN 2 END),
           bool_or(k.is_urgent), avg((NOT k.is_requested)::int),
           max(k.at) > (SELECT f.run_at FROM failures f ORDER BY f.at LIMIT 1),
           min(k.lane_seq), max(k.lane_seq)
      FROM (SELECT * FROM failures f ORDER BY f.at DESC LIMIT 100) k;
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
        SELECT u.key, k.*, CASE WHEN f.is_urgent THEN 1 ELSE f.plain_share END AS counted_share
          FROM unnest(p_keys) u(key)
          LEFT JOIN awa.rule_values v ON v.rule_id = p_rule.id AND v.value_key = u.key
         CROSS JOIN LATERAL (  -- each handler that passes its deadline may take a slot
               SELECT coalesce(v.since, '-infinity'), coalesce(v.state, 'closed') = 'closed',
                      least(5, attempts_min,
                            CASE WHEN (awa.last_failure(p_rule.id, u.key)).has_overrun THEN 2 END)
               ) k(since, is_closed, run_min)
         CROSS JOIN LATERAL awa.describe_failures(p_rule, u.key, k.since, k.run_min) f
         WHERE k.is_closed AND f.has_enough_jobs OR v.state = 'recovering'
    ), tallies AS (
        SELECT u.key, t.at, u.failed, attempts,
               sum(attempts) OVER (PARTITION BY u.key ORDER BY t.at DESC) - attempts AS newer,
               max(t.at) FILTER (WHERE u.succeeded > 0) OVER (PARTITION BY u.key) AS succeeded_at
          FROM awa.rule_tallies t
         CROSS JOIN LATERAL unnest(t.keys, t.succeeded, t.failed) u(key, succeeded, failed)
         CROSS JOIN LATERAL (SELECT u.succeeded + u.failed) a(attempts)
          JOIN suspects s ON s.key = u.key AND t.at > s.since
         WHERE t.rule_id = p_rule.id AND t.is_merged AND attempts > 0
           AND EXISTS (SELECT FROM suspects)
    ), totals AS (
        SELECT t.key, t.succeeded_at, max(t.at) FILTER (WHERE t.failed = 0) AS healthy_at,
               sum(t.failed) FILTER (WHERE (t.at <= t.succeeded_at) IS NOT TRUE) AS in_a_row,
               sum(weight) AS attempts, sum(weight::numeric * t.failed / t.attempts) AS failed
          FROM tallies t, least(t.attempts, greatest(0, recent - t.newer)) weight
         GROUP BY t.key, t.succeeded_at
    ), running AS MATERIALIZED (SELECT * FROM awa.running_under_breaker(p_rule.id))
    SELECT s.key,
           s.is_closed AND k.is_struggling AND t.attempts >= coalesce(attempts_min, 20)
           OR k.run >= coalesce(CASE WHEN s.is_closed THEN attempts_min END, s.run_min)
              AND (f.has_enough_jobs OR NOT s.is_closed)
              AND k.run >= (SELECT s.run_min * (1 + count(*)) FROM running r
                             WHERE r.value_key = s.key
                               AND r.lane_seq BETWEEN f.first_seq AND f.last_seq),
           k.is_struggling, greatest(s.since, t.healthy_at)
      FROM suspects s JOIN totals t USING (key), greatest(s.since, t.succeeded_at) run_since,
           awa.describe_failures(p_rule, s.key, run_since, s.run_min) f,
           LATERAL (SELECT t.failed * s.counted_share >= rate * t.attempts, round(t.in_a_row * CASE
                        WHEN f.has_outlasted OR run_since = '-infinity'
                             OR s.is_closed AND f.is_urgent THEN 1 ELSE f.plain_share END)
                   ) k(is_struggling, run);
END $$;

-- Returns the open attempts that a breaker matches.
-- index: the indexes of awa.open_attempts and awa.breakers_of
CREATE OR REPLACE FUNCTION awa.running_under_breaker(p_rule uuid)
RETURNS TABLE (value_key bigint, lane_seq bigint, job_id bigint)
LANGUAGE sql VOLATILE AS $$
    SELECT b.value_key, b.lane_seq, b.job_id
      FROM (SELECT array_agg(o.lane_id) AS lanes, array_agg(o.lane_seq) AS seqs
              FROM awa.runtimes t, awa.open_attempts(t.id, t.open_since - interval '1 second') o
             WHERE t.state = 'alive') k, awa.breakers_of(k.lanes, k.seqs) b
     WHERE b.rule_id = p_rule;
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
    SELECT greatest(max(k.at), clock_timestamp() - interval '1 day') INTO horizon
      FROM (SELECT x.at, sum(x.size) OVER newer AS size, count(*) OVER newer AS tallies
              FROM awa.rule_tallies x WHERE x.rule_id = p_rule AND x.is_merged
            WINDOW newer AS (ORDER BY x.at DESC)) k
     WHERE k.size > size_max OR k.tallies > tallies_max;
    DELETE FROM awa.rule_tallies t WHERE t.rule_id = p_rule AND t.is_merged AND t.at <= horizon;
    horizon := least(horizon, clock_timestamp() - interval '10 minutes');
    DELETE FROM awa.rule_values v
     WHERE v.rule_id = p_rule AND v.state = 'closed' AND v.since < horizon;
    DELETE FROM awa.rule_failures f WHERE f.ctid = ANY (ARRAY(
        SELECT x.ctid FROM awa.rule_failures x
         WHERE x.at < horizon AND (x.rule_id = p_rule) IS TRUE AND NOT EXISTS (
               SELECT FROM awa.rule_values v
                WHERE v.rule_id = p_rule AND v.value_key = x.value_key AND awa.is_tripped(v.state))
         LIMIT 5000 FOR UPDATE SKIP LOCKED));
END $$;
