-- Functions that record the outcomes of attempts for breakers. They run in the transaction that
-- ends the attempts, so they cover workers of every release. They only insert rows, and never wait.

-- Returns the active breakers that match the jobs at these positions, with each job's value.
-- index: the indexes of awa.rule_verdicts
CREATE OR REPLACE FUNCTION awa.breakers_of(p_lanes int[], p_seqs bigint[])
RETURNS TABLE (rule_id uuid, lane_seq bigint, job_id bigint, value text, value_key bigint)
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    RETURN QUERY
    SELECT v.rule_id, v.lane_seq, v.job_id, v.value, v.value_key
      FROM (SELECT u.lane, range_agg(int8range(u.seq, u.seq + 1)) AS seqs
              FROM unnest(p_lanes, p_seqs) u(lane, seq) GROUP BY 1) k
     CROSS JOIN LATERAL (
           SELECT array_agg(r.id) AS ids FROM awa.active_rules r, awa.lanes l
            WHERE r.action = 'breaker' AND l.lane_id = k.lane
              AND (r.queues IS NULL OR l.queue = ANY (r.queues)) HAVING count(*) > 0) b
     CROSS JOIN LATERAL awa.rule_verdicts(k.lane, k.seqs, NULL, b.ids) v
     WHERE v.verdict;
END $$;

-- Counts completed attempts as successes.
-- bound: the given rows
-- While nothing fails, it counts at most 100 attempts per call, because a breaker reads no more.
CREATE OR REPLACE FUNCTION awa.tally_completions(p_lanes int[], p_seqs bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    healthy_max constant int := 100;
BEGIN
    IF cardinality(p_seqs) > healthy_max AND NOT EXISTS (
           SELECT FROM awa.rule_failures f WHERE f.at > now() - interval '10 minutes') THEN
        p_lanes := p_lanes[:healthy_max]; p_seqs := p_seqs[:healthy_max];
    END IF;
    INSERT INTO awa.rule_tallies (rule_id, size, keys, succeeded, failed)
    SELECT k.rule_id, count(*), array_agg(k.value_key), array_agg(k.jobs), array_agg(0)
      FROM (SELECT b.rule_id, b.value_key, count(*) AS jobs
              FROM awa.breakers_of(p_lanes, p_seqs) b GROUP BY 1, 2) k
     GROUP BY k.rule_id;
END $$;

-- Returns whether an attempt has only asked to be repeated later: with RetryAfter, or with Celery's
-- `retry(countdown=...)` and no exception.
-- params: as in awa.finish
CREATE OR REPLACE FUNCTION awa.is_pacing(p_outcome text, p_error jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE
    RETURN p_outcome = 'retried' AND p_error IS NULL
           OR (p_error ->> 'kind' = 'RetryAfter' OR p_error ->> 'wait' = 'pacing') IS TRUE;

-- Returns whether the end of an attempt is a failure (true), a success (false) or no evidence
-- (null).
-- params: as in awa.finish; whether the leader has ended it; whether it ran a Celery task
-- A lost worker says nothing about a service. Celery has no terminal errors: its tasks fail when
-- they aren't retried, and its retries become snoozes near max_attempts.
CREATE OR REPLACE FUNCTION awa.is_failure(p_outcome text, p_error jsonb, p_is_rescue boolean,
                                          p_is_celery boolean) RETURNS boolean
LANGUAGE sql IMMUTABLE RETURN CASE
    WHEN p_outcome IN ('completed', 'waiting') THEN false
    WHEN p_error -> 'counts' = 'false'
         OR p_is_rescue AND p_error ->> 'kind' IS DISTINCT FROM 'DeadlineExceeded'
         OR p_error ->> 'kind' IN ('RuntimeLost', 'WorkerKilled', 'ProcessDied', 'UnknownJobKind',
                                   'TerminalError') THEN NULL
    WHEN p_outcome = 'retried'
         OR p_is_celery AND p_outcome IN ('failed', 'snoozed') AND p_error IS NOT NULL
    THEN true END;

-- Counts the attempts that awa.finish is about to end, and returns how it should end them, and the
-- failures for awa.note_failures. A retry under an open breaker becomes a snooze, which uses no
-- attempt. A Celery task then keeps its number of retries.
-- index: the indexes of awa.own_positions and awa.breakers_of; rule_values primary key
-- bound: the given rows
-- params: as awa.finish
-- Two kinds of failures count as undecided. One is a failed probe, which says nothing about the
-- service's usual success rate. The other is a repeated failure during a recovery that a job
-- without earlier failures began: the failing job itself may be at fault.
CREATE OR REPLACE FUNCTION awa.tally_endings(
    p_runtime uuid, p_lanes int[], p_claim_nos bigint[], p_seqs bigint[], p_errors jsonb[],
    INOUT outcomes text[], INOUT metadata jsonb[], OUT failures awa.rule_failures[])
LANGUAGE plpgsql VOLATILE AS $$
#variable_conflict use_variable
DECLARE
    owned constant int8multirange := (
        SELECT range_agg(o.own) FROM awa.own_positions(p_runtime, p_lanes, p_claim_nos, p_seqs) o);
    judged record;
    spared bigint[];
BEGIN
    SELECT array_agg(k.lane) AS lanes, array_agg(k.seq) AS seqs,
           range_agg(int8range(k.seq, k.seq + 1)) FILTER (WHERE k.has_failed) AS failed,
           range_agg(int8range(k.seq, k.seq + 1)) FILTER (WHERE NOT k.has_failed) AS succeeded,
           array_agg(k.seq) FILTER (WHERE k.has_failed AND k.outcome <> 'failed') AS retried,
           array_agg(k.seq) FILTER (WHERE awa.is_pacing(k.outcome, k.error) OR k.error ? 'wait')
               AS requested
      INTO judged
      FROM (SELECT u.*, awa.is_failure(u.outcome, u.error, p_runtime IS NULL,
                       u.error IS NOT NULL AND u.outcome <> 'retried' AND (
                           SELECT e.metadata ? 'celery' FROM awa.ready_entries e
                            WHERE e.lane_id = u.lane AND e.lane_seq >= u.seq
                              AND e.lane_seq < u.seq + 1 ORDER BY e.lane_seq LIMIT 1)) AS has_failed
              FROM unnest(p_lanes, p_seqs, outcomes, p_errors) u(lane, seq, outcome, error)
             WHERE owned @> u.seq OFFSET 0) k
     WHERE k.outcome <> 'returned';
    IF judged.seqs IS NULL THEN RETURN; END IF;
    WITH attempts AS MATERIALIZED (
        SELECT b.*, (judged.failed @> b.lane_seq) IS TRUE AS has_failed,
               (judged.succeeded @> b.lane_seq) IS TRUE AS has_succeeded,
               v.state IN ('open', 'recovering') AND NOT awa.observes(r.spec) AS is_protected,
               (CASE WHEN v.state IN ('open', 'overdue') THEN true
                     WHEN v.state = 'recovering' AND v.had_untried
                     THEN (SELECT e.errors <> '[]' FROM awa.ready_entries e
                            WHERE e.job_id = b.job_id AND (e.lane_seq = b.lane_seq) IS TRUE)
                END) IS TRUE AS is_set_aside
          FROM awa.breakers_of(judged.lanes, judged.seqs) b
          JOIN awa.rules r ON r.id = b.rule_id
          LEFT JOIN awa.rule_values v ON v.rule_id = b.rule_id AND v.value_key = b.value_key
    ), counted AS (
        INSERT INTO awa.rule_tallies (rule_id, size, keys, succeeded, failed, undecided)
        SELECT a.rule_id, count(*), array_agg(a.value_key), array_agg(a.has_succeeded::int),
               array_agg((a.has_failed AND NOT a.is_set_aside)::int),
               array_agg((NOT a.has_succeeded AND (a.is_set_aside OR NOT a.has_failed))::int)
          FROM attempts a GROUP BY a.rule_id
    )
    SELECT array_agg((a.rule_id, a.value_key, NULL, a.job_id, NULL, left(a.value, 200),
                      (a.lane_seq = ANY (judged.requested)) IS TRUE, NULL, NULL, a.lane_seq,
                      NULL)::awa.rule_failures) FILTER (WHERE a.has_failed),
           array_agg(a.lane_seq) FILTER (WHERE a.is_protected AND a.lane_seq = ANY (judged.retried))
      INTO failures, spared FROM attempts a;
    IF spared IS NULL THEN RETURN; END IF;
    SELECT array_agg(CASE WHEN k.is_spared THEN 'snoozed' ELSE k.outcome END ORDER BY k.no),
           array_agg(CASE WHEN k.is_spared THEN k.changes - 'celery' ELSE k.changes END
                     ORDER BY k.no) INTO outcomes, metadata
      FROM (SELECT u.*, u.seq = ANY (spared) AS is_spared
              FROM unnest(p_seqs, outcomes, metadata) WITH ORDINALITY
                   u(seq, outcome, changes, no)) k;
END $$;

-- Stores the failures of ended attempts, with the time of each job's retry. If a failure didn't use
-- up an attempt, its error is marked, so that `awa why` leaves it out.
-- index: deferred_jobs and rule_values primary keys
-- RetryAfter may store no error, so the last one can be from an earlier attempt.
CREATE OR REPLACE FUNCTION awa.note_failures(p_failures awa.rule_failures[]) RETURNS void
LANGUAGE sql VOLATILE AS $$
    UPDATE awa.deferred_jobs d SET errors = jsonb_set(d.errors, '{-1,spared}', 'true')
     WHERE (d.state = 'scheduled') IS TRUE AND awa.iso_time(d.errors -> -1 ->> 'at') >= now()
       AND d.job_id = ANY (ARRAY(
           SELECT f.job_id FROM unnest(p_failures) f JOIN awa.rule_values v USING (rule_id, value_key)
            WHERE v.state IN ('open', 'recovering')));
    INSERT INTO awa.rule_failures
           (rule_id, value_key, job_id, value, lane_seq, run_at, is_requested, is_urgent,
            has_overrun, took_s)
    SELECT f.rule_id, f.value_key, f.job_id, f.value, f.lane_seq, d.run_at, f.is_requested,
           (d.run_at IS NULL OR d.attempt + 1 >= d.max_attempts
            OR to_jsonb(d.attempt) >= d.metadata #> '{celery,_call,max_retries}') IS TRUE,
           (NOT f.is_requested AND d.errors -> -1 ->> 'kind' = 'DeadlineExceeded') IS TRUE,
           jsonb_path_query_first(d.errors, '$[last].duration_s ? (@.type() == "number")')::float8
      FROM unnest(p_failures) f
      LEFT JOIN LATERAL (SELECT x.* FROM awa.deferred_jobs x WHERE x.job_id = f.job_id OFFSET 0) d
        ON true;
$$;

-- Stores the jobs that were sleeping in a backoff when a breaker was created, so that one that is
-- created during an outage wakes them too.
-- params: new breakers; retryable jobs
-- RetryAfter stores no error, so the last error must be from the last attempt.
CREATE OR REPLACE FUNCTION awa.note_earlier_failures(p_rules uuid[], p_ids bigint[]) RETURNS void
LANGUAGE sql VOLATILE AS $$
    INSERT INTO awa.rule_failures (rule_id, value_key, at, job_id, value, run_at)
    SELECT v.rule_id, v.value_key, v.created_at, v.job_id, left(v.value, 200), v.run_at
      FROM awa.rule_verdicts(NULL, NULL, p_ids, p_rules) v
     WHERE v.verdict AND (SELECT d.deferred_at < v.created_at AND NOT error ? 'wait'
                                 AND error -> 'attempt' = to_jsonb(d.attempt)
                                 AND awa.is_failure('retried', error, false, false)
                            FROM awa.deferred_jobs d, jsonb_extract_path(d.errors, '-1') error
                           WHERE d.job_id = v.job_id);
$$;
