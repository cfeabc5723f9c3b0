-- How the watcher decides from the evidence that a service is down. See
-- docs/adr/0085-breakers-open-on-missing-successes.md.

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

-- Returns those of the closed or recovering values whose service is down, and when each was last
-- healthy. That is the case when five successes in a row are missing: after five failures in a row
-- if the last twenty attempts before them succeeded, and after ten if half of them did. A whole
-- wave of failures is enough too. With `failure_rate`, so is that share of the last 100 attempts.
-- After a deadline, two missing successes are enough, because each failure may cost a slot.
-- index: rule_tallies (rule_id, is_merged, at), those of awa.enough_jobs_fail and awa.open_attempts
-- bound: the new tally; the rule's tallies and the running jobs, if enough jobs have failed
-- Failures are often quicker than successes. An attempt that began between two failures and still
-- runs may succeed, so it divides their row.
DROP FUNCTION IF EXISTS awa.failing_values(awa.rules, bigint[]);
CREATE OR REPLACE FUNCTION awa.failing_values(p_rule awa.rules, p_news awa.rule_tallies)
RETURNS TABLE (value_key bigint, healthy_at timestamptz)
LANGUAGE plpgsql VOLATILE SET enable_hashjoin = on AS $$
#variable_conflict use_column
DECLARE
    history constant int := 20;
    rate constant numeric := p_rule.spec ->> 'failure_rate';
    attempts_min constant int := p_rule.spec ->> 'min_attempts';
    recent constant int := greatest(100, attempts_min);
BEGIN
    IF (0 < ANY (p_news.failed)) IS NOT TRUE THEN RETURN; END IF;
    RETURN QUERY
    WITH suspects AS MATERIALIZED (
        SELECT u.key, k.since, k.missing, CASE v.state WHEN 'recovering' THEN v.wave END AS wave,
               CASE v.state WHEN 'recovering' THEN k.missing ELSE attempts_min END AS needed
          FROM unnest(p_news.keys, p_news.succeeded, p_news.failed) u(key, succeeded, failed)
          LEFT JOIN awa.rule_values v ON v.rule_id = p_rule.id AND v.value_key = u.key
         CROSS JOIN LATERAL (
               SELECT coalesce(v.since, '-infinity'), least(5, attempts_min, CASE
                   WHEN u.failed > 0 AND (awa.last_failure(p_rule.id, u.key)).has_overrun THEN 2 END)
               ) k(since, missing)
         WHERE CASE WHEN u.failed > 0 AND (u.succeeded = 0 OR rate IS NOT NULL)
                         AND coalesce(v.state, 'closed') IN ('closed', 'recovering')
                    THEN awa.enough_jobs_fail(p_rule, u.key, k.since, k.missing) END
    ), tallies AS (
        SELECT s.*, t.at, u.failed, attempts,
               sum(attempts) OVER (PARTITION BY s.key ORDER BY t.at DESC) - attempts AS newer,
               max(t.at) FILTER (WHERE u.succeeded > 0) OVER (PARTITION BY s.key) AS succeeded_at
          FROM awa.rule_tallies t
         CROSS JOIN LATERAL unnest(t.keys, t.succeeded, t.failed) u(key, succeeded, failed)
         CROSS JOIN LATERAL (SELECT u.succeeded + u.failed) a(attempts)
          JOIN suspects s ON s.key = u.key
         WHERE t.rule_id = p_rule.id AND t.is_merged AND attempts > 0
           AND EXISTS (SELECT FROM suspects)
    ), weighted AS (  -- by how many of its attempts each tally is part of the two periods
        SELECT t.*, t.failed::numeric / t.attempts AS failed_share,
               CASE WHEN t.at <= t.succeeded_at THEN least(t.attempts, greatest(0, history - t.newer
                   + min(t.newer) FILTER (WHERE t.at = t.succeeded_at) OVER (PARTITION BY t.key)))
               END AS in_history,
               CASE WHEN t.at <= t.since THEN 0 WHEN t.newer = 0 THEN t.attempts
                    ELSE least(t.attempts, greatest(0, recent - t.newer)) END AS in_recent
          FROM tallies t
    ), running AS MATERIALIZED (SELECT * FROM awa.running_under_breaker(p_rule.id))
    SELECT w.key, greatest(w.since, max(w.at) FILTER (WHERE w.failed = 0))
      FROM weighted w GROUP BY w.key, w.since, w.missing, w.wave, w.needed, w.succeeded_at
    HAVING sum(w.failed) FILTER (WHERE w.at > greatest(w.since, w.succeeded_at))
           >= greatest(w.needed, least(w.wave, round(w.missing / greatest(1.0 / history, coalesce(
                  1 - sum(w.in_history * w.failed_share) / sum(w.in_history), 1)))),
                  (SELECT w.missing * (1 + count(*)) FROM running r
                     JOIN awa.failed_positions(p_rule.id, w.key, greatest(w.since, w.succeeded_at))
                          f(seqs) ON f.seqs @> r.lane_seq WHERE r.value_key = w.key))
           AND awa.enough_jobs_fail(p_rule, w.key, greatest(w.since, w.succeeded_at), w.missing)
        OR sum(w.in_recent) >= coalesce(w.needed, history)
           AND sum(w.in_recent * w.failed_share) >= rate * sum(w.in_recent);
END $$;

-- Returns the open attempts that a breaker matches.
-- index: those of awa.open_attempts and awa.breakers_of
CREATE OR REPLACE FUNCTION awa.running_under_breaker(p_rule uuid)
RETURNS TABLE (value_key bigint, lane_seq bigint, job_id bigint)
LANGUAGE sql VOLATILE AS $$
    SELECT b.value_key, b.lane_seq, b.job_id
      FROM (SELECT array_agg(o.lane_id) AS lanes, array_agg(o.lane_seq) AS seqs
              FROM awa.runtimes t, awa.open_attempts(t.id, t.open_since - interval '1 second') o
             WHERE t.state = 'alive') k, awa.breakers_of(k.lanes, k.seqs) b
     WHERE b.rule_id = p_rule;
$$;

-- Returns the range of positions in which attempts of a value have failed since a time.
-- index: rule_failures (rule_id, value_key, at)
CREATE OR REPLACE FUNCTION awa.failed_positions(p_rule uuid, p_key bigint, p_since timestamptz)
RETURNS int8range
LANGUAGE sql VOLATILE AS $$
    SELECT int8range(min(f.lane_seq), max(f.lane_seq)) FROM awa.rule_failures f
     WHERE f.rule_id = p_rule AND f.value_key = p_key AND f.at > p_since
    HAVING count(f.lane_seq) > 0;
$$;

-- Returns whether the failures of a value since a time are more than those of a few bad jobs. Two
-- jobs are enough if waiting for more would cost a job.
-- index: rule_failures (rule_id, value_key, at)
-- bound: the first and the last 100 failures
-- A task that chooses the time of its retry after successes may have met a quota. So if the first
-- failure is of that sort, all such failures count only if they happen after that time.
CREATE OR REPLACE FUNCTION awa.enough_jobs_fail(p_rule awa.rules, p_key bigint, p_since timestamptz,
                                                p_jobs int) RETURNS boolean
LANGUAGE sql VOLATILE AS $$
    WITH failures AS NOT MATERIALIZED (
        SELECT f.* FROM awa.rule_failures f
         WHERE f.rule_id = p_rule.id AND f.value_key = p_key
           AND f.at > greatest(p_since, p_rule.created_at)
    )
    SELECT count(DISTINCT k.job_id) >= least(p_jobs, CASE WHEN bool_or(k.is_urgent) THEN 2 END)
      FROM (SELECT * FROM failures f ORDER BY f.at DESC LIMIT 100) k
     WHERE NOT k.is_requested OR p_since = '-infinity'
        OR (SELECT NOT f.is_requested OR f.run_at < k.at FROM failures f ORDER BY f.at LIMIT 1);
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
